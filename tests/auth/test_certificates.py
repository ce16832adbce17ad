"""Certificates that age: the local CA, and given ones."""

import datetime as dt
import json
import ssl

import pytest
from cryptography import x509
from prometheus_client import REGISTRY

from wingbeat.apps.local.certificates import Authority, CertificateError
from wingbeat.server.access.certificate import Certificate


def ago(days):
    return dt.datetime.now(dt.UTC) - dt.timedelta(days=days)


def handshake(trusted, served):
    """Raises SSLError unless a client that trusts this PEM text accepts the file `served`."""
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(served)
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = ssl.create_default_context(cadata=trusted).wrap_bio(down, up, server_hostname="localhost")
    for side in (client, server.wrap_bio(up, down, server_side=True)):
        with pytest.raises(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()
    return client.getpeercert()["subjectAltName"]


def test_clients_keep_their_copy_of_a_ca_that_is_renewed(tmp_path, caplog):
    Authority(tmp_path).certificate(["localhost"], ago(3650 - 390))
    old = (tmp_path / "authority.pem").read_text()
    for _ in range(2):
        certificate = Certificate(tmp_path, (), ["localhost"])
        certificate.refresh()
    assert x509.load_pem_x509_certificate(certificate.authority.encode()).not_valid_after_utc > ago(-3600)
    assert handshake(old, certificate.path) == handshake(certificate.authority, certificate.path)
    assert caplog.text.count(f"clients need the new file by {ago(-389).date()}") == 1


@pytest.mark.parametrize("days", [-5000, 5000])
def test_a_start_with_a_wrong_clock_locks_nobody_out(tmp_path, days):
    certificate = Certificate(tmp_path, (), ["localhost"])
    certificate.refresh()
    trusted = certificate.authority
    Authority(tmp_path).certificate(["localhost"], ago(days))
    Certificate(tmp_path, (), ["localhost"]).refresh()
    assert handshake(trusted, certificate.path) == handshake(certificate.authority, certificate.path)


@pytest.mark.parametrize("damage", ["no key", "empty key", "other key", "truncated certificate"])
def test_a_damaged_ca_is_reported_and_left_as_it_is(tmp_path, damage):
    for name in ("ca", "other"):
        Authority(tmp_path / name).certificate(["localhost"], ago(0))
    key, certificate = tmp_path / "ca/authority.key", tmp_path / "ca/authority.pem"
    {
        "no key": key.unlink,
        "empty key": lambda: key.write_text(""),
        "other key": lambda: (tmp_path / "other/authority.key").replace(key),
        "truncated certificate": lambda: certificate.write_text(certificate.read_text()[:200]),
    }[damage]()
    before = {path: path.read_bytes() for path in key.parent.iterdir()}
    with pytest.raises(CertificateError, match=r"cannot use .*authority\.(key|pem) of the local CA.*Restore it"):
        Certificate(key.parent, (), ["localhost"]).refresh()
    assert {path: path.read_bytes() for path in key.parent.iterdir()} == before


def test_a_deleted_ca_certificate_is_issued_again_for_the_same_clients(tmp_path):
    certificate = Certificate(tmp_path, (), ["localhost"])
    certificate.refresh()
    trusted = certificate.authority
    (tmp_path / "authority.pem").unlink()
    Certificate(tmp_path, (), ["localhost"]).refresh()
    assert handshake(trusted, certificate.path) == (("DNS", "localhost"),)


@pytest.fixture
def expiring(tmp_path):
    """A certificate that is valid for two more days."""
    (tmp_path / "site.pem").write_text("".join(Authority(tmp_path / "ca").certificate(["localhost"], ago(394))))
    return tmp_path / "site.pem"


def test_expiry_is_logged_once_a_day_and_exported(tmp_path, expiring, caplog):
    certificate = Certificate(tmp_path / "auth", [expiring], ())
    certificate.refresh()
    expiring.write_text("being replaced")
    with pytest.raises(CertificateError):
        certificate.refresh()
    assert caplog.text.count(f"expires on {ago(-2).date()}; renew {expiring}") == 1
    left = REGISTRY.get_sample_value("wingbeat_certificate_expiry_seconds", {"listener": "api"})
    assert left == pytest.approx(2 * 86400, abs=600)


@pytest.mark.slow
def test_status_and_doctor_show_the_expiry(own_team, expiring):
    team = own_team()
    team.data.mkdir()
    (team.data / "wingbeat.yaml").write_text(f"auth: true\ntls: {expiring}\n")
    team.up()
    date = str(ago(-2).date())
    assert f"Certificate expires on {date}" in team.wingbeat("status").flat
    assert json.loads(team.wingbeat("status", "--output", "json").out)["certificate_expires"].startswith(date)
    assert f"WARN certificate {expiring} expires on {date}" in team.wingbeat("doctor", check=False).flat
