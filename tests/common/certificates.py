"""A CA for one test, and the certificates that it signs with `openssl`."""

import subprocess
from pathlib import Path

import pytest

SERVER, CLIENT = "serverAuth", "clientAuth"


def openssl(home: Path, *arguments: str) -> None:
    subprocess.run(["openssl", *arguments], cwd=home, check=True, capture_output=True)


class CertificateAuthority:
    """Its certificate is `ca.crt`."""

    def __init__(self, home: Path):
        home.mkdir(exist_ok=True)
        self.home, self.certificate = home, home / "ca.crt"
        # Python's default TLS context rejects a CA without a key usage.
        self._make("ca", "-subj", "/CN=authority", "-addext", "keyUsage=critical,keyCertSign,cRLSign")

    def issue(self, name: str, *usages: str) -> tuple[Path, Path]:
        """Certificate and key of `name`, for 127.0.0.1; `name.pem` has both."""
        of = ["-subj", f"/CN={name}", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", f"extendedKeyUsage={','.join(usages)}"]
        by = ["-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=critical,CA:FALSE"]
        self._make(name, *of, *by)
        (self.home / f"{name}.pem").write_text((self.home / f"{name}.key").read_text() + (self.home / f"{name}.crt").read_text())
        return self.home / f"{name}.crt", self.home / f"{name}.key"

    def issue_without_san(self, name: str, version: int) -> Path:
        """Key and certificate of `name` in one file, made with `openssl x509 -req` as in most Kafka tutorials."""
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        openssl(self.home, "req", "-new", *key, "-subj", f"/CN={name}", "-out", f"{name}.csr")
        (self.home / "extensions").write_text("basicConstraints=CA:FALSE\n")
        by = ["-CA", "ca.crt", "-CAkey", "ca.key", "-days", "2", *(["-extfile", "extensions"] if version == 3 else [])]
        openssl(self.home, "x509", "-req", "-in", f"{name}.csr", *by, "-text", "-out", f"{name}.txt")
        described, begin, rest = (self.home / f"{name}.txt").read_text().partition("-----BEGIN")
        if version == 1 and "Version: 3" in described:
            pytest.skip("this release of OpenSSL adds extensions to every certificate")
        (self.home / f"{name}.pem").write_text((self.home / f"{name}.key").read_text() + begin + rest)
        return self.home / f"{name}.pem"

    def _make(self, name: str, *arguments: str) -> None:
        key = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
        openssl(self.home, *key, *arguments, "-keyout", f"{name}.key", "-out", f"{name}.crt")
