"""Tests for systems defined by a TOML file."""

from __future__ import annotations

import shutil
import socket
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from bench.core.errors import UnsupportedError
from bench.core.operations import Outcome, Request, Response
from bench.replays.case_file import load
from bench.runs.manifest import RunKind
from bench.runs.specs import Requirements, spec_of
from bench.systems.config.http import ConfiguredConnection, build_request, parse_response
from bench.systems.config.node import update_config_file
from bench.systems.config.releases import Release
from bench.systems.config.schema import SystemConfig
from bench.systems.config.templates import fill, fill_command, fill_table
from bench.systems.spec import SHIPPED, SystemSpec
from bench.workloads.key_value.requests import Cas, Delete, Get, Put
from faults.errors import UserError
from faults.links import Address
from faults.network.http_client import HttpClient, HttpResponse
from tests.unit.bench.systems.config.configs import load_config


def test_lists_become_several_arguments_or_lines() -> None:
    fields = {"nodes": "n1,n2", "n": "1", "n:n1": "1", "n:n2": "2", "peers...": "a b", "data": "my data"}
    assert fill_command("db {data} {peers...} {each:-n {n}}", fields) == [
        "db",
        "my data",
        "a",
        "b",
        "-n",
        "1",
        "-n",
        "2",
    ]
    assert fill("{each:server.{n}={data}}\n${{HOME}}", fields) == "server.1=my data\nserver.2=my data\n${HOME}"


@pytest.mark.parametrize("name", SHIPPED)
def test_a_shipped_config_loads_by_its_name(name: str) -> None:
    assert SystemSpec.parse(name).definition.name == name


def test_a_name_keeps_its_options_and_makes_paths_absolute(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "job@2" / "mydb"
    folder.mkdir(parents=True)
    (folder / "system.toml").write_text("command = 'db {sync}'\noptions = { sync = 'no' }")
    monkeypatch.chdir(folder.parent)
    name = SystemSpec.parse("mydb@./v2@sync=yes").definition.name
    assert name == SystemSpec.parse(name).definition.name == f"{folder}@{folder.parent}/v2@sync=yes"
    with pytest.raises(UserError, match="there is no option 'snyc'; did you mean sync"):
        _ = SystemSpec.parse("mydb@snyc=yes").definition


def install(command: str, version: str) -> Path:
    release = Release(SystemConfig(command="db", install=command), Path(), [version])
    release.install(print)
    return Path(release.fields["release"])


def test_a_path_after_the_name_replaces_the_program(tmp_path: Path) -> None:
    (program := tmp_path / "my db-2").touch(mode=0o700)
    release = Release(SystemConfig(command="db --data {data}"), Path(), [str(program)])
    assert release.programs() == [str(program)]
    assert fill_command(release.commands[0], {"data": "d"}) == [str(program), "--data", "d"]


def test_a_version_is_installed_once_and_only_if_complete(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    command = f"mv {tmp_path}/db-{{version}} {{release}}/db"
    with pytest.raises(UserError, match="version 2 could not be installed: mv failed"):
        install(command, "2")
    (tmp_path / "db-2").touch()
    assert [(install(command, "2") / "db").exists() for _ in range(2)] == [True, True]


@pytest.mark.parametrize(
    "script",
    ['echo "$0" > prefix', "pwd > prefix", 'echo "$0" > real; ln -s "$0/real" prefix', 'test -z "$(ls)"; pwd > prefix'],
)
def test_install_runs_in_its_final_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, script: str) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    release = install(f"sh -ec '{script}' {{release}}", "1")
    assert (release / "prefix").read_text() == f"{release}\n"


def test_unfinished_or_deleted_version_is_installed_afresh(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    command = f"sh -ec 'mkdir bin; test -e {tmp_path}/online || kill -KILL $$; touch bin/db'"
    with pytest.raises(UserError, match="sh was killed"):
        install(command, "1")
    (tmp_path / "online").touch()
    release = install(command, "1")
    assert (release / "bin/db").exists()
    shutil.rmtree(release)
    assert (install(command, "1") / "bin/db").exists()
    shutil.rmtree(release.parent)
    (release / "bin").mkdir(parents=True)  # As a bench leaves it that is killed during the installation.
    assert (install(command, "1") / "bin/db").exists()


@pytest.mark.parametrize(("described", "option", "size"), [(6, None, 6), (2, None, 3), (6, 4, 4)])
def test_config_sets_the_smallest_cluster(tmp_path: Path, described: int, option: int | None, size: int) -> None:
    load_config(tmp_path, f"command = 'mydb'\nnodes = {described}")
    manifest = spec_of(
        Requirements(name="test", nodes=3),
        RunKind.TEST,
        system=SystemSpec.parse(str(tmp_path / "mydb.toml")),
        nodes=option,
    ).manifest
    assert len(manifest.plan.members) == size


def test_template_fills_fields_and_keeps_other_braces() -> None:
    fields = {"node": "n1", "peer:n2": "127.0.0.1:7002", "expected": 5}
    assert fill('{"id": "{node}", "to": "{peer:n2}"}', fields) == '{"id": "n1", "to": "127.0.0.1:7002"}'
    assert fill_table({"cas": "{expected}", "all": ["{node}!"]}, fields) == {"cas": 5, "all": ["n1!"]}
    with pytest.raises(UserError, match=r"field \{peer:n9\} has no value"):
        fill("{peer:n9}", fields)


# Requests and responses


def test_request_follows_template(tmp_path: Path) -> None:
    put = build_request(load_config(tmp_path), Put("a/b", 'say "hi"'))
    assert put[:2] == ("PUT", "/kv/a%2Fb")
    assert put.encode()[1] == b'{"value":"say \\"hi\\"","note":["for a/b"]}'
    assert build_request(load_config(tmp_path), Cas("k", "v", 7)).encode()[1] == b'{"value":"v","cas":7}'
    assert build_request(load_config(tmp_path), Get("k"))[:2] == ("GET", "/kv/k?fresh")
    with pytest.raises(UnsupportedError, match="has no template"):
        build_request(load_config(tmp_path), Delete("k"))


@pytest.mark.parametrize(
    ("request_", "status", "body", "expected"),
    [
        (Put("k", "v"), 200, b'{"index": 7}', Response(Outcome.OK, modify_index=7)),
        (Put("k", "v"), 500, b"", Response(Outcome.UNKNOWN, "status 500")),
        (Put("k", "v"), 503, b"", Response(Outcome.FAILED, "status 503")),
        (Get("k"), 307, b"", Response(Outcome.FAILED, "status 307", redirect_to="another node")),
        (Put("k", "v"), 307, b"", Response(Outcome.UNKNOWN, "status 307", redirect_to="another node")),
        (Get("k"), 200, b'{"found": [{"value": "v", "index": "7"}]}', Response(Outcome.OK, result="v", modify_index=7)),
        (Get("k"), 200, b'{"found": []}', Response(Outcome.OK)),
        (Get("k"), 404, b"", Response(Outcome.OK)),
        (Cas("k", "v", 3), 200, b'{"done": true}', Response(Outcome.OK)),
        (Cas("k", "v", 3), 200, b'{"done": false}', Response(Outcome.FAILED, "cas mismatch")),
        (Cas("k", "v", 3), 409, b"", Response(Outcome.FAILED, "cas mismatch")),
    ],
)
def test_response_is_parsed_as_described(
    tmp_path: Path, request_: Request, status: int, body: bytes, expected: Response
) -> None:
    assert parse_response(load_config(tmp_path), request_, status, body) == expected


def test_unparsable_response_is_unknown(tmp_path: Path) -> None:
    response = parse_response(load_config(tmp_path), Put("k", "v"), 200, b"<html>")
    assert response.outcome == Outcome.UNKNOWN
    assert response.is_client_error


@pytest.mark.parametrize(
    ("options", "body", "value"),
    [
        ("value = ''", b"a\xff", "a\ufffd"),
        ("value = 'value'", b'{"value": true}', "true"),
        ("value = 'value'", b'{"value": null}', None),
        ("value = 'kvs.0.value', base64 = true", b'{"kvs": [{"value": "/w=="}]}', "\ufffd"),
        ("value = 'kvs.0.value', base64 = true", b'{"kvs": [{"key": "aw=="}]}', ""),
        ("value = '[0].Value', base64 = true", b'[{"Value": null}]', ""),
        ("value = 'kvs[0].value', base64 = true", b"{}", None),
    ],
)
def test_a_value_may_be_empty_or_not_text(tmp_path: Path, options: str, body: bytes, value: str | None) -> None:
    tables = f"command = 'mydb'\nput = {{ path = '/' }}\nget = {{ path = '/', {options} }}"
    assert parse_response(load_config(tmp_path, tables), Get("k"), 200, body) == Response(Outcome.OK, result=value)


# Lookup


def test_omitted_features_are_unsupported(tmp_path: Path) -> None:
    file = tmp_path / "mydb.toml"
    file.write_text("command = 'mydb'")
    system = SystemSpec.parse(str(file)).definition
    assert system.name == str(file)
    for need, part in {"put": "[put]", "cas": "[cas]", "leader": "[leader]"}.items():
        assert f"add {part}" in str(system.why_unsupported(need))
    assert system.why_unsupported("slow_disk") is None


def test_case_loads_after_system_file_has_moved(tmp_path: Path) -> None:
    """The case must load so that --system can override the path."""
    case = tmp_path / "case.json"
    case.write_text(
        '{"version": 3, "system": "/gone/mydb.toml", "body": {"kind": "rounds", "rounds": [{"name": "two_votes"}]}}'
    )
    assert load(case, SystemSpec("etcd")).system == "etcd"
    case.write_text(case.read_text().replace("/gone/mydb.toml", "mydb"))
    with pytest.raises(UserError, match="there is no system 'mydb'"):
        load(case)


def test_status_fields_and_functions_give_capabilities(tmp_path: Path) -> None:
    (tmp_path / "client.py").write_text(
        "".join(f"def {name}(): pass\n" for name in ("connect", "put", "get", "status"))
    )
    paths = "leader = 'l', last_index = 'i', commit_index = 'i', applied_index = 'i', snapshot_index = 's'"
    (tmp_path / "system.toml").write_text(f"command = 'db'\nclient = 'client.py'\nstatus = {{ {paths} }}")
    system = SystemSpec.parse(str(tmp_path)).definition
    needs = ("leader", "snapshot_index", "terms", "applied_index", "set_all")
    assert [need for need in needs if system.why_unsupported(need) is None] == ["leader", "snapshot_index"]
    assert "a function get_all" in str(system.why_unsupported("applied_index"))


def exchange(tmp_path: Path, request: Request, sent: bytes) -> tuple[bytes, Response]:
    """Return the request as a server receives it, and the response if that server sends these bytes and closes."""
    text = "command = 'x'\n[put]\npath = '/{key}'\nheaders = {X-Value = '{value}'}\n[get]\npath = '/{key}'"
    arrived: list[bytes] = []

    def serve(listener: socket.socket) -> None:
        accepted, _ = listener.accept()
        listener.close()
        with accepted:
            arrived.append(accepted.recv(4096))
            accepted.sendall(sent)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        thread = threading.Thread(target=serve, args=(listener,), daemon=True)
        thread.start()
        with closing(
            ConfiguredConnection(
                load_config(tmp_path, text), HttpClient(Address(*listener.getsockname()), 10), None, Mock()
            )
        ) as connection:
            response = connection.call(request)
        thread.join()
    return arrived[0], response


def test_header_accepts_unicode_value(tmp_path: Path) -> None:
    arrived, response = exchange(tmp_path, Put("k", "ключ"), b"HTTP/1.0 200 OK\r\n\r\n")
    assert response.outcome is Outcome.OK
    assert "X-Value: ключ\r\n".encode() in arrived


@pytest.mark.parametrize(
    ("rest", "outcome"),
    [(b"\r\n", Outcome.UNKNOWN), (b"\r\nv", Outcome.OK), (b"Content-Length: 0\r\n\r\n", Outcome.OK)],
)
def test_a_read_that_may_have_lost_its_body_has_no_value(tmp_path: Path, rest: bytes, outcome: Outcome) -> None:
    assert exchange(tmp_path, Get("k"), b"HTTP/1.0 200 OK\r\n" + rest)[1].outcome is outcome


@pytest.mark.parametrize(
    ("edited", "expected"),
    [("format 1\nrole follower", "format 2\nrole follower"), ("FORMAT 1", "format 2\nrole none")],
)
def test_a_file_follows_the_version_and_keeps_edits_if_it_can(edited: str, expected: str, tmp_path: Path) -> None:
    (file := tmp_path / "conf").write_text(edited)
    update_config_file(file.parent, file.name, "format 1\nrole none", "format 2\nrole none")
    assert file.read_text() == expected


EMPTY = HttpResponse(200, b"")


@pytest.mark.parametrize(
    ("responses", "outcome"),
    [([EMPTY, EMPTY], Outcome.OK), ([HttpResponse(204, b"")], Outcome.OK), ([EMPTY, OSError()], Outcome.UNKNOWN)],
)
def test_an_empty_value_counts_if_it_was_not_cut_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, responses: list[object], outcome: Outcome
) -> None:
    monkeypatch.setattr(HttpClient, "request", Mock(side_effect=responses))
    config = load_config(tmp_path, "command = 'x'\n[put]\npath = '/{key}/{value}'\n[get]\npath = '/{key}'")
    connection = ConfiguredConnection(config, HttpClient(Address("127.0.0.1", 1), 1), None, Mock())
    assert connection.call(Get("k")).outcome is outcome


@pytest.mark.parametrize("link", [Path.symlink_to, Path.hardlink_to])
def test_upgrade_does_not_rewrite_a_linked_config_file(tmp_path: Path, link: Callable[[Path, Path], None]) -> None:
    mine = tmp_path / "mine.conf"
    mine.write_text("format 1")
    (tmp_path / "n1").mkdir()
    link(tmp_path / "n1/db.conf", mine)
    with pytest.raises(UserError, match="outside the node's folder"):
        update_config_file(tmp_path / "n1", "db.conf", "format 1", "format 2")
    assert mine.read_text() == "format 1"
