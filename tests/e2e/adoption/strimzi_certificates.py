"""CAs and certificates with Strimzi's subjects, extensions and encodings."""

import secrets
from datetime import UTC, datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import pkcs12

PEM = serialization.Encoding.PEM
# Ottla renews a CA after two thirds of its 365 days, and Strimzi only in the last 30.
AGE = timedelta(days=270)


def key_pem(key: rsa.RSAPrivateKey) -> bytes:
    return key.private_bytes(PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())


class CertificateAuthority:
    def __init__(self, name: str):
        self.key, self.subject = rsa.generate_private_key(65537, 4096), f"CN={name} v0,O=io.strimzi"
        self.not_before = datetime.now(UTC) - AGE
        unused = (
            "digital_signature content_commitment key_encipherment data_encipherment key_agreement encipher_only decipher_only"
        )
        usage = x509.KeyUsage(key_cert_sign=True, crl_sign=True, **dict.fromkeys(unused.split(), False))
        builder = self.builder(self.subject, self.key).add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        self.certificate = builder.add_extension(usage, critical=True).sign(self.key, hashes.SHA512())
        self.pem = self.certificate.public_bytes(PEM)

    def builder(self, subject: str, key: rsa.RSAPrivateKey) -> x509.CertificateBuilder:
        return (
            x509.CertificateBuilder()
            .issuer_name(x509.Name.from_rfc4514_string(self.subject))
            .subject_name(x509.Name.from_rfc4514_string(subject))
            .public_key(key.public_key())
            .serial_number(x509.random_serial_number())
            .not_valid_before(self.not_before)
            .not_valid_after(self.not_before + timedelta(days=365))
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        )

    def truststore(self) -> dict[str, bytes]:
        password = secrets.token_hex(6).encode()
        entries = [pkcs12.PKCS12Certificate(self.certificate, b"ca.crt")]
        store = pkcs12.serialize_java_truststore(entries, serialization.BestAvailableEncryption(password))
        return {"ca.crt": self.pem, "ca.p12": store, "ca.password": password}

    def issue(self, stem: str, subject: str, hosts: list[str] | None = None) -> dict[str, bytes]:
        """Returns the data of a Secret. A client, which has no hosts, also gets a PKCS12 keystore."""
        key = rsa.generate_private_key(65537, 2048)
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self.key.public_key())
        builder = self.builder(subject, key).add_extension(issuer, critical=False)
        if hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, hosts)), critical=False)
        certificate = builder.sign(self.key, hashes.SHA512())
        data = {f"{stem}.crt": certificate.public_bytes(PEM) + (self.pem if hosts else b""), f"{stem}.key": key_pem(key)}
        if not hosts:
            password = data[f"{stem}.password"] = secrets.token_hex(6).encode()
            encryption = serialization.BestAvailableEncryption(password)
            data[f"{stem}.p12"] = pkcs12.serialize_key_and_certificates(stem.encode(), key, certificate, None, encryption)
        return data
