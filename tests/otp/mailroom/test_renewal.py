"""Certificates are watched, and renewed as the guide says while their nodes run."""

import ssl
import time
from urllib.request import urlopen

import pytest
import time_machine

import otp
from otp.cli import certificates
from otp.cli.main import main
from otp.core.requests import Certificates, Validity
from otp.telemetry.certificates import certificate_problems
from otp.testing import eventually
from tests.chaos.durable.testbed import block, type_in
from tests.support.errors import raises
from tests.support.ports import free_ports
from tests.system import workers as w
from tests.system.messages.test_tls import Cluster, Talk, connect
from tests.system.messages.tls_files import files

DAY = 86_400


def aged(folder, seconds_left, names=("ca", "a", "b", "c")):
    """Creates certificates. Those with these names are near the end of their 90 days."""
    certificates.make(folder, ["a", "b", "c"], days=90, hosts=["127.0.0.1"])
    age(folder, seconds_left, names)
    return folder


def age(folder, seconds_left, names):
    with time_machine.travel(time.time() + seconds_left - 90 * DAY):
        certificates.renew(folder, dict.fromkeys(names, 90))


def warnings(node):
    return [one.text for one in node.status().warnings if one.kind == "certificate"]


def days_shown(cluster, folder):
    """Returns the days left of the certificate that a new connection to node a gets."""
    with Talk(connect(cluster, "a", folder, "c")) as talk:
        talk.receive()
        ends = ssl.cert_time_to_seconds(talk.sock.getpeercert()["notAfter"])
    return round((ends - time.time()) / DAY)


@pytest.mark.parametrize(("life", "ahead"), [(3, 1), (60, 20), (90, 30), (3650, 30)])
def test_the_warning_comes_in_the_last_third_but_at_most_30_days_ahead(life, ahead):
    own = Certificates((Validity(0, life * DAY),))
    since = (life - ahead) * DAY
    assert not list(certificate_problems(own, since - 1))
    assert [at for at, _ in certificate_problems(own, since + 1)] == [since]


def test_the_guide_renews_certificates_and_authority_without_a_restart(otp_start, tmp_path):
    folder = aged(tmp_path / "certs", DAY)
    cluster = Cluster(otp_start, folder)
    address = f"127.0.0.1:{free_ports(1)[0]}"
    a = cluster.start("a", metrics=address)
    old = tmp_path / "old"
    old.mkdir()
    type_in(old, "cp -p ../certs/* .")

    def metrics():
        with urlopen(f"http://{address}/metrics") as page:
            lines = page.read().decode().splitlines()
        ends = [float(line.split()[1]) for line in lines if line.startswith("otp_certificate_")]
        warns = any('kind="certificate"' in line for line in lines)
        return [round((at - time.time()) / DAY) for at in ends], warns

    own, authority = warnings(a)
    assert "node's certificate expires" in own and "authority expires" in authority
    assert metrics() == ([1, 1], True)
    assert days_shown(cluster, old) == 1

    type_in(tmp_path, block("--renew-authority"))
    assert days_shown(cluster, old) == days_shown(cluster, folder) == 825
    type_in(tmp_path, f"{block('otp status --strict').strip()} --run-dir {a.run_dir}")
    assert metrics() == ([825, 3653], False)
    (folder / "etc/etcd").mkdir(parents=True)
    type_in(folder, block("systemctl restart etcd"))
    assert {file.name for file in (folder / "etc/etcd").iterdir()} == {"ca.pem", "a.pem"}


@pytest.mark.long
def test_a_renewal_without_its_key_is_noted(otp_start, tmp_path):
    a = Cluster(otp_start, aged(tmp_path, 80 * DAY)).start("a")
    key = tmp_path / "a.key"
    key.rename(tmp_path / "away")
    assert a.status().is_all_well  # the file may have been meant only for the start
    (tmp_path / "a.pem").write_bytes((tmp_path / "a.pem").read_bytes() + b"\n")
    found = a.status()
    assert found.has_doubts and not found.warnings
    assert str(key) in found.notes[0]
    (tmp_path / "away").rename(key)
    assert a.status().is_all_well


@pytest.mark.long
def test_broken_files_never_replace_working_ones(otp_start, tmp_path):
    cluster = Cluster(otp_start, aged(tmp_path, DAY, ["a"]))
    a = cluster.start("a")
    (file,) = certificates.renew(tmp_path, {"a": 200})
    assert not warnings(a)
    good = file.read_bytes()
    age(tmp_path, -DAY, ["a"])
    for broken in (file.read_bytes(), b"", good[:200], (tmp_path / "b.pem").read_bytes()):
        file.write_bytes(broken)
        (text,) = warnings(a)
        assert str(file) in text
        assert days_shown(cluster, tmp_path) == 200
    with a.expect(otp.ChildStarted):
        a.kill("mailroom")
    assert days_shown(cluster, tmp_path) == 200
    file.write_bytes(good)
    assert not warnings(a)
    file.unlink()
    assert not warnings(a)
    assert days_shown(cluster, tmp_path) == 200


@pytest.mark.long
def test_both_sides_name_an_expired_certificate_and_connect_after_its_renewal(otp_start, tmp_path):
    cluster = Cluster(otp_start, aged(tmp_path, DAY, []))
    a = cluster.start("a")
    age(tmp_path, 4, ["a"])
    eventually(lambda: any("expired on" in text for text in warnings(a)), within=60)
    eventually(lambda: refuses(cluster, tmp_path))
    b = cluster.start("b")
    with pytest.raises(otp.NodeDown):
        b.call("counter@a", w.Add(0))
    assert "cannot connect to a" in eventually(lambda: warnings(b))[0]
    certificates.renew(tmp_path, {"a": 90})
    eventually(lambda: b.call("counter@a", w.Add(0)), ignoring=(otp.NodeDown,), within=60)
    eventually(lambda: warnings(a) == warnings(b) == [])


def refuses(cluster, folder):
    try:
        connect(cluster, "a", folder, "c").close()
    except ssl.SSLCertVerificationError:
        return True
    return False


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "days", "text"),
    [("a", -1, "--renew`"), ("ca", -1, "--renew-authority`"), ("a", 91, "check the clock")],
)
def test_a_start_says_which_certificate_is_out_of_date(tmp_path, name, days, text):
    tls = files(aged(tmp_path, days * DAY, [name]), "a")
    with raises(otp.StartError, f"cannot use {tls.cert}", " UTC", text):
        otp.start(otp.Supervisor("root"), name="a", tls=tls)


def test_the_command_says_when_a_certificate_outlives_its_authority(tmp_path, capsys):
    def warns(*words):
        assert main(["certs", str(tmp_path), *words]) == 0
        return "--renew-authority" in capsys.readouterr().err

    assert not warns("--node", "a", "--days", "1")
    assert not warns("--node", "b", "--days", "3650")
    age(tmp_path, 10 * DAY, ["ca"])
    assert warns("--node", "c")
    assert warns("--node", "c", "--renew")
    assert not warns("--node", "c", "--renew", "--renew-authority")


@pytest.mark.long
@pytest.mark.parametrize("name", ["missing", "foreign", "bundle", "lasting"])
def test_a_refused_renewal_changes_nothing(tmp_path, name):
    folder = aged(tmp_path / "own", DAY)
    (aged(tmp_path / "other", DAY) / "a.pem").rename(folder / "foreign.pem")
    before = (folder / "a.pem").read_bytes()
    (folder / "bundle.pem").write_bytes(before * 2)
    certificates.make(folder, ["lasting"], days=825, hosts=[])
    assert main(["certs", str(folder), "--renew", "--node", "a", "--node", name]) == 1
    assert (folder / "a.pem").read_bytes() == before


@pytest.mark.long
@pytest.mark.parametrize(("root", "middle"), [(20, 50), (50, 20)])
def test_each_authority_of_a_chain_counts(tmp_path, root, middle):
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    for name, days, signer in (("ca", root, ""), ("middle", middle, "ca"), ("a", 90, "middle")):
        by = f"-CA {signer}.pem -CAkey {signer}.key" if signer else ""
        out = f"-keyout {name}.key -out {name}.pem"
        type_in(tmp_path, f"{new} -subj /CN={name} -days {days} {by} {out}")
    type_in(tmp_path, "cat middle.pem >> a.pem")
    assert round((otp.certificate_expires_at(files(tmp_path, "a")) - time.time()) / DAY) == 20
