"""The chains, subjects, mapping rules and host names of test_tls.py."""

import ipaddress
import random

from cryptography import x509
from tls_certificates import (
    BMP,
    CN,
    IA5,
    KEYS,
    NUMERIC,
    OU,
    PRINTABLE,
    TELETEX,
    UNIVERSAL,
    Certificate,
    attribute,
    der,
    extension,
    name,
    oid,
    standard,
)

CA, NOT_CA = standard(x509.BasicConstraints(True, None), True), standard(x509.BasicConstraints(False, None))
KEY_ID = extension("2.5.29.14", der(4, b"key"))  # all that keytool adds
SERVER_AUTH, CLIENT_AUTH, ANY_USAGE = "1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2", "2.5.29.37.0"
POLICY = extension("2.5.29.32", der(0x30, der(0x30, oid("1.2.3.4"))), True)
UNKNOWN_CRITICAL = extension("1.2.3.4", der(5), True)
LOOPBACK = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))


def usage(bit, kind="2.5.29.15"):
    return extension(kind, der(3, bytes([7 - bit, 0x80 >> bit])))


def purposes(*kinds):
    return extension("2.5.29.37", der(0x30, *map(oid, kinds)))


def names(*items):
    return standard(x509.SubjectAlternativeName([x509.DNSName(it) if isinstance(it, str) else it for it in items]))


def only_for(domain):
    return standard(x509.NameConstraints([x509.DNSName(domain)], None), True)


LEAVES = {
    "v1": {},
    "as keytool makes it": {"extensions": [KEY_ID]},
    "CA:FALSE": {"extensions": [NOT_CA]},
    "CA:TRUE": {"extensions": [CA]},
    "expired": {"days": (-4, -2)},
    "not yet valid": {"days": (2, 4)},
    "serverAuth": {"extensions": [purposes(SERVER_AUTH)]},
    "clientAuth": {"extensions": [purposes(CLIENT_AUTH)]},
    "any purpose": {"extensions": [purposes(ANY_USAGE)]},
    "nonRepudiation only": {"extensions": [usage(1)], "key": "RSA-2048"},
    "nsCertType server": {"extensions": [usage(1, "2.16.840.1.113730.1.1")]},
    "critical policy": {"extensions": [POLICY]},
    "unknown critical extension": {"extensions": [UNKNOWN_CRITICAL]},
    "SHA-1": {"digest": "SHA1"},
    "SHA-512": {"digest": "SHA512"},
    **{key: {"key": key} for key in KEYS},
}
ISSUERS = {
    "v1": {"extensions": []},
    "as keytool makes it": {"extensions": [KEY_ID]},
    "CA:FALSE": {"extensions": [NOT_CA]},
    "keyCertSign": {"extensions": [CA, usage(5)]},
    "no keyCertSign": {"extensions": [CA, usage(0)]},
    "expired": {"days": (-4, -2)},
    "serverAuth": {"extensions": [CA, purposes(SERVER_AUTH)]},
    "critical policy": {"extensions": [CA, POLICY]},
    "unknown critical extension": {"extensions": [CA, UNKNOWN_CRITICAL]},
    "for this domain": {"extensions": [CA, only_for("localhost")]},
    "for another domain": {"extensions": [CA, only_for("shop.test")]},
    "SHA-1": {"digest": "SHA1"},
    **{key: {"key": key} for key in ("P-384", "Ed25519", "RSA-1024", "RSA-2048")},
}


def authority(subject, issuer=None, **options):
    return Certificate(subject, issuer, **{"extensions": [CA]} | options)


def chains():
    """The name of each case, the chain that the peer presents, and the truststore."""
    root = authority("root")
    for kind, options in LEAVES.items():
        leaf, alone = Certificate("localhost", root, **options), Certificate("localhost", **options)
        yield f"leaf, {kind}", [leaf], [root]
        yield f"listed leaf, {kind}", [leaf], [leaf]
        yield f"listed self-signed leaf, {kind}", [alone], [root, alone]
    for kind, options in ISSUERS.items():
        top, middle = authority("top", **options), authority("middle", root, **options)
        yield f"root, {kind}", [Certificate("localhost", top), top], [top]
        yield f"intermediate, {kind}", [Certificate("localhost", middle), middle], [root]
        yield f"listed intermediate, {kind}", [Certificate("localhost", middle)], [middle]
    yield from chain_shapes(root)


def chain_shapes(root):
    upper = authority("upper", root)
    lower, twin, old = authority("lower", upper), authority("root"), authority("old", key="RSA-2048")
    leaf = Certificate("localhost", lower)
    short = authority("upper", root, key=upper.key, extensions=[standard(x509.BasicConstraints(True, 0), True)])
    yield "whole chain", [leaf, lower, upper, root], [root]
    yield "unordered chain", [leaf, root, upper, old, lower], [root]
    yield "missing intermediate", [leaf, lower], [root]
    yield "path too long", [leaf, lower, short], [root]
    yield "root of the same name", [leaf, lower, upper, root], [twin]
    yield "two roots of one name", [leaf, lower, upper], [twin, root]
    yield "cross-signed root", [leaf, lower, upper, authority("root", old, key=root.key)], [old]
    yield "reissued root", [leaf, lower, upper, root], [authority("root", key=root.key)]
    yield "listed sibling", [leaf, lower], [Certificate("localhost", lower, [NOT_CA])]
    yield "unlisted self-signed leaf", [Certificate("localhost")], [root]
    yield "MD5", [Certificate("localhost", old, digest="MD5")], [old]
    yield (
        "issuer in another spelling",
        [Certificate("localhost", root, issuer_name=name(attribute(CN, " ROOT", PRINTABLE)))],
        [root],
    )


def subjects():
    for number in (4, 5, 6, 7, 8, 9, 10, 12, 42, 97):
        yield name(attribute(f"2.5.4.{number}", "CH", PRINTABLE), attribute(CN, "ada"))
    for kind in ("1.2.840.113549.1.9.1", "0.9.2342.19200300.100.1.25", "0.9.2342.19200300.100.1.1", "2.999.1"):
        yield name(attribute(CN, "ada"), attribute(kind, "a@" + "b" * 200, IA5))
    for text, tag in (("12", NUMERIC), ("a_b", TELETEX), ("a", UNIVERSAL), ("müller", TELETEX), ("müller", BMP)):
        yield name(attribute(CN, text, tag))
    yield name(attribute(CN, "a") + attribute(OU, "b"))
    yield name(attribute(OU, "bb") + attribute(CN, "a"))
    choices = random.Random(1)
    for _ in range(25):
        yield name(
            *(
                attribute(kind, "".join(choices.choices('aü🙂  ,+="\\<>#;/\0\r\n\t', k=choices.randint(0, 6))))
                for kind in (OU, CN)
            )
        )


RULES = [
    "RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L",
    r"RULE:^CN=([\w-.]+),.*$/$1/U,DEFAULT",
    r"RULE:^CN=[\s]*(?!mallory)(?<user>[^,]++),OU=(.*)$/${user}\/$2$3/",
    r"RULE:(?i)cn=(\p{Alpha}+).*/$10/, RULE:.*/other/",
    r"RULE:\QCN=\E(.*?)/$1/",
]
USERS = [("mallory", "CN=admin"), ("sr-1.Shop", "a,b"), ("Müller", "x"), ("a\rb", "x")]
# The subject and extensions of a server.
HOSTS = {
    "CN": ("localhost", []),
    "CN in capitals": ("LOCALHOST", []),
    "another CN": ("other", []),
    "address as CN": ("127.0.0.1", []),
    "last of two CNs": (name(attribute(CN, "other"), attribute(CN, "localhost")), []),
    "first of two CNs": (name(attribute(CN, "localhost"), attribute(CN, "other")), []),
    "CN beside another DNS name": ("localhost", [names("other")]),
    "CN beside an address": ("localhost", [names(LOOPBACK)]),
    "DNS name": ("other", [names("under_score", "localhost")]),
    "address as DNS name": ("other", [names("127.0.0.1")]),
    "bare wildcards": ("other", [names("*", "local*", "*.localhost")]),
}
