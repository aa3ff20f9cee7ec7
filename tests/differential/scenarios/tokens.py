"""Delegation tokens: who makes, sees, renews and ends them."""

from brokers import Broker, Connection

from .access import OPERATIONS, _entry, _only

TOKEN, USER, CREATE_TOKENS, DESCRIBE_TOKENS = 6, 7, 13, 14
ADA, ROOT = ({"principal_type": "User", "principal_name": name} for name in ("ada", "root"))


def _try_all(client: Connection, token: dict, label: str) -> None:
    client.broker.fence()
    for api, bodies in {
        "DescribeDelegationToken": [{"owners": owners} for owners in (None, [], [ADA], [ROOT])],
        "RenewDelegationToken": [{"hmac": token["hmac"], "renew_period_ms": ms} for ms in (-1, 60_000)],
        "ExpireDelegationToken": [{"hmac": token["hmac"], "expiry_time_period_ms": 60_000}],
    }.items():
        for place, body in enumerate(bodies):
            for version in client.broker.versions(api):
                client.ask(api, version, body, f"{label} {place}")


def _end(client: Connection, token: dict, period_ms: int = -1) -> None:
    client.ask("ExpireDelegationToken", None, {"hmac": token["hmac"], "expiry_time_period_ms": period_ms}, f"in {period_ms} ms")


def life_of_a_token(broker: Broker) -> None:
    _only(broker, [])
    with broker.user("ada", "a") as ada:
        for version in broker.versions("CreateDelegationToken"):
            token = ada.ask("CreateDelegationToken", version, {"max_lifetime_ms": -1}, "her own")
            _try_all(ada, token, "her own")
            _end(ada, token, 0)
            _try_all(ada, token, "ended")
            _end(ada, token)
            _try_all(ada, token, "removed")


def tokens_of_others(broker: Broker) -> None:
    with broker.user("ada", "a") as ada, broker.user("root", "r") as root:
        for label, renewers, entries in (
            ("a stranger", [], []),
            ("a renewer", [ADA], []),
            ("may describe the token", [], [_entry(TOKEN, "*", OPERATIONS["DESCRIBE"])]),
            ("may describe the owner's", [], [_entry(USER, "User:root", DESCRIBE_TOKENS)]),
        ):
            _only(broker, entries)
            token = root.ask("CreateDelegationToken", None, {"renewers": renewers}, label)
            _try_all(ada, token, label)
            _end(root, token)
        for_root = {"owner_principal_type": "User", "owner_principal_name": "root"}
        ada.ask("CreateDelegationToken", None, for_root, "for another, without the right")
        _only(broker, [_entry(USER, "User:root", CREATE_TOKENS)])
        token = ada.ask("CreateDelegationToken", None, for_root, "for another")
        _try_all(ada, token, "the requester")
        _end(root, token)
