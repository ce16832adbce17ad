"""Certificates that apps are served with: given ones, or those of an authority that lives on this computer alone."""

from __future__ import annotations

import datetime as dt
import ipaddress
import os
import ssl
from collections.abc import Iterable
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from wingbeat.apps.local.dataplane import Ingress, Route, app_names, machine_names

AUTHORITY = "authority.pem"
"""What browsers and programs have to trust. The key is beside it, and signs nothing but names of apps."""
AUTHORITY_DAYS = 3650
LEAF_DAYS = 397
"""Browsers accept no longer ones."""


class CertificateError(Exception):
    """A certificate that cannot be used; the message says which and why."""


def read_given(certificate: Path, key: Path | None = None) -> tuple[str, str]:
    """Chain and key as PEM texts. Without `key` both are in one file. Raises CertificateError."""
    key = key or certificate
    try:
        ssl.create_default_context(ssl.Purpose.CLIENT_AUTH).load_cert_chain(certificate, key, password="")
        return certificate.read_text(), key.read_text()
    except (ssl.SSLError, ValueError) as error:
        reason = getattr(error, "reason", None) or str(error)
        raise CertificateError(f"{certificate} and {key} are not a valid certificate and key pair: {reason}") from None
    except OSError as error:
        raise CertificateError(f"{error.filename or certificate} cannot be read: {error.strerror}") from None


class Authority:
    """Makes certificates for the names of apps. One for `*.localhost` would be accepted nowhere, so every name is
    written out, and a new certificate is made when there is a new name."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / AUTHORITY
        self._key_path = folder / "authority.key"

    def certificate(self, names: Iterable[str], now: dt.datetime) -> tuple[str, str]:
        """Chain and key for these host names and addresses, as PEM texts."""
        authority, signer = self._load(now)
        key = ec.generate_private_key(ec.SECP256R1())
        names = sorted(set(names))
        leaf = (
            _builder(names[0][:64], authority.subject, key, now, LEAF_DAYS)
            .add_extension(x509.SubjectAlternativeName([_general_name(name) for name in names]), critical=False)
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH]), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
            .sign(signer, hashes.SHA256())
        )
        return _pem(leaf) + _pem(authority), _pem_key(key)

    def _load(self, now: dt.datetime) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
        try:
            authority = x509.load_pem_x509_certificate(self.path.read_bytes())
            key = serialization.load_pem_private_key(self._key_path.read_bytes(), None)
            if authority.not_valid_after_utc > now + dt.timedelta(days=LEAF_DAYS):
                assert isinstance(key, ec.EllipticCurvePrivateKey)
                return authority, key
        except (OSError, ValueError):
            pass
        return self._create(now)

    def _create(self, now: dt.datetime) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
        key = ec.generate_private_key(ec.SECP256R1())
        subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "Wingbeat on this computer")])
        usage = dict.fromkeys(
            ("digital_signature", "content_commitment", "key_encipherment", "data_encipherment", "key_agreement"), False
        )
        authority = (
            _builder("Wingbeat on this computer", subject, key, now, AUTHORITY_DAYS)
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(
                x509.KeyUsage(**usage, key_cert_sign=True, crl_sign=True, encipher_only=False, decipher_only=False),
                critical=True,
            )
            .sign(key, hashes.SHA256())
        )
        self.path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        handle = os.open(self._key_path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
        with open(handle, "w") as file:
            file.write(_pem_key(key))
        self.path.write_text(_pem(authority))
        return authority, key


class Certificates:
    """What a data plane presents itself with."""

    def __init__(self, folder: Path) -> None:
        self._authority = Authority(folder)
        self._made: tuple[frozenset[str], dt.datetime, tuple[str, str]] | None = None

    def current(self, ingress: Ingress, routes: Iterable[Route]) -> tuple[str, str]:
        """Chain and key for now: as they are in the given files, or made for the names that there are."""
        if ingress.certificate is not None:
            return read_given(ingress.certificate, ingress.key)
        now = dt.datetime.now(dt.UTC)
        names = machine_names(ingress) | {name.lower() for route in routes for name in app_names(ingress, route)}
        if self._made is None or self._made[0] != names or now - self._made[1] > dt.timedelta(days=LEAF_DAYS / 2):
            self._made = frozenset(names), now, self._authority.certificate(names, now)
        return self._made[2]


def _builder(
    name: str, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, now: dt.datetime, days: int
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)]))
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(days=1))
        .not_valid_after(now + dt.timedelta(days=days - 1))
    )


def _general_name(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name.strip("[]")))
    except ValueError:
        return x509.DNSName(name)


def _pem(certificate: x509.Certificate) -> str:
    return certificate.public_bytes(serialization.Encoding.PEM).decode()


def _pem_key(key: ec.EllipticCurvePrivateKey) -> str:
    plain = serialization.NoEncryption()
    return key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, plain).decode()
