"""Certificates written element by element, because libraries refuse to make the old and odd ones."""

import datetime
import itertools
import ssl

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, padding, rsa

UTF8, NUMERIC, PRINTABLE, TELETEX, IA5, UNIVERSAL, BMP = 0x0C, 0x12, 0x13, 0x14, 0x16, 0x1C, 0x1E
ENCODINGS = {TELETEX: "latin-1", UNIVERSAL: "utf-32-be", BMP: "utf-16-be"}
CN, OU = "2.5.4.3", "2.5.4.11"
KEYS = {
    "P-256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "P-384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "P-521": lambda: ec.generate_private_key(ec.SECP521R1()),
    "Ed25519": ed25519.Ed25519PrivateKey.generate,
    "RSA-1024": lambda: rsa.generate_private_key(65537, 1024),
    "RSA-2048": lambda: rsa.generate_private_key(65537, 2048),
}
# The last arcs of the signature algorithms with RSA and with ECDSA.
DIGESTS = {"MD5": ("4", None), "SHA1": ("5", "1"), "SHA256": ("11", "3.2"), "SHA384": ("12", "3.3"), "SHA512": ("13", "3.4")}
SERIALS = itertools.count(0x1000)


def der(tag, *parts):
    content = b"".join(parts)
    length = len(content).to_bytes(4).lstrip(b"\0") or b"\0"
    return bytes([tag]) + (bytes([0x80 + len(length)]) if len(content) > 127 else b"") + length + content


def oid(text):
    return x509.ExtendedKeyUsage([x509.ObjectIdentifier(text)]).public_bytes()[2:]


def attribute(kind, text, tag=UTF8):
    return der(0x30, oid(kind), der(tag, text.encode(ENCODINGS.get(tag, "utf-8"))))


def name(*parts):
    """From the least specific part on. Several attributes in one part are concatenated."""
    return der(0x30, *(der(0x31, part) for part in parts))


def extension(kind, value, critical=False):
    return der(0x30, oid(kind), b"\x01\x01\xff" if critical else b"", der(4, value))


def standard(value, critical=False):
    return extension(value.oid.dotted_string, value.public_bytes(), critical)


def algorithm(key, digest):
    """Its identifier, and the further arguments of `key.sign`."""
    hashed = getattr(hashes, digest)()
    if isinstance(key, rsa.RSAPrivateKey):
        return der(0x30, oid(f"1.2.840.113549.1.1.{DIGESTS[digest][0]}"), der(5)), (padding.PKCS1v15(), hashed)
    if isinstance(key, ec.EllipticCurvePrivateKey):
        return der(0x30, oid(f"1.2.840.10045.4.{DIGESTS[digest][1]}")), (ec.ECDSA(hashed),)
    return der(0x30, oid("1.3.101.112")), ()


class Certificate:
    """Self-signed without an `issuer`. Version 1 without `extensions`."""

    def __init__(self, subject, issuer=None, extensions=(), key="P-256", digest="SHA256", days=(-2, 2), issuer_name=None):
        self.subject = name(attribute(CN, subject)) if isinstance(subject, str) else subject
        self.key = KEYS[key]() if isinstance(key, str) else key
        issuer, now = issuer or self, datetime.datetime.now(datetime.UTC)
        identifier, arguments = algorithm(issuer.key, digest)
        signed = der(
            0x30,
            der(0xA0, der(2, b"\2")) if extensions else b"",
            der(2, next(SERIALS).to_bytes(2)),
            identifier,
            issuer_name or issuer.subject,
            der(0x30, *(der(0x17, f"{now + datetime.timedelta(day):%y%m%d%H%M%SZ}".encode()) for day in days)),
            self.subject,
            self.key.public_key().public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo),
            der(0xA3, der(0x30, *extensions)) if extensions else b"",
        )
        self.pem = ssl.DER_cert_to_PEM_cert(der(0x30, signed, identifier, der(3, b"\0", issuer.key.sign(signed, *arguments))))


def pem(certificates):
    return "".join(it.pem for it in certificates)


def key_pem(certificate):
    encoding, form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
    return certificate.key.private_bytes(encoding, form, serialization.NoEncryption()).decode()
