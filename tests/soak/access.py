"""Checks who can read and write which topics."""

import kube
from workloads import Login, Workloads

OTHER_TEAM = {"red": "blue", "blue": "red"}


def check_tenants(workloads: Workloads) -> None:
    for team in OTHER_TEAM:
        check_confined(workloads, team, workloads.logins[team])

    wrong_password = workloads.logins["red"].librdkafka | {"sasl.password": "wrong"}
    expect(workloads, "a wrong password", wrong_password, "red.probe", "rejected")

    no_certificate = {
        key: workloads.logins["blue"].librdkafka[key] for key in ("bootstrap.servers", "security.protocol", "ssl.ca.pem")
    }
    expect(workloads, "a client without a certificate", no_certificate, "blue.probe", "rejected")


def check_confined(workloads: Workloads, team: str, login: Login) -> None:
    settings = login.librdkafka | {"group.id": f"{team}.probe"}  # its own group, so that the topic's ACLs decide
    expect(workloads, f"a user of {team}", settings, f"{team}.probe", "allowed")
    expect(workloads, f"a user of {team}", settings, f"{OTHER_TEAM[team]}.probe", "denied")


def check_revoked(workloads: Workloads, team: str, login: Login, is_pending: bool = False) -> None:
    expect(workloads, f"a deleted user of {team}", login.librdkafka, f"{team}.probe", "rejected", is_pending=is_pending)


def expect(workloads: Workloads, who: str, settings: dict, topic: str, outcome: str, is_pending: bool = False) -> None:
    """Retries, because a broker may be down. Access that is wrongly allowed fails at once, unless a change is pending."""

    def is_as_expected():
        found = workloads.probe("access", [(settings, operation, topic) for operation in ("write", "read")])
        message = f"write: {found[0]}, read: {found[1]}"
        assert is_pending or outcome == "allowed" or "allowed" not in found, f"{who} has access to {topic} ({message})"
        if set(found) != {outcome}:
            raise kube.Refused(message)
        return True

    kube.until(f"{who} is {outcome} on {topic}", is_as_expected, 240)
    workloads.recorder.count("Access checks")
