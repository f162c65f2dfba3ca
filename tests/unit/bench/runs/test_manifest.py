"""The name and version of the system in a run's manifest."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from bench.runs.manifest import Manifest, RunKind
from bench.runs.specs import Requirements, spec_of
from bench.systems.spec import SystemSpec
from tests.plans import plan


@pytest.mark.parametrize(
    ("system", "version", "title"),
    [
        ("etcd@3.7.4", "", "etcd 3.7.4"),
        ("etcd@/opt/etcd@reads=serializable", "3.4.23", "etcd 3.4.23 (reads=serializable)"),
        ("etcd@3.5.17,etcd@3.6.14", "3.5.17", "etcd 3.5.17 and etcd 3.6.14"),
        ("/src/mydb/system.toml", "", "mydb"),
        ("/src/mydb.toml@config=/src/fast.conf", "", "mydb (config=fast.conf)"),
        (str(SystemSpec.of_command("/src/mydb a@b=c")), "", "command"),
    ],
)
def test_the_title_has_the_version_and_options_but_no_path(system: str, version: str, title: str) -> None:
    planned = msgspec.structs.replace(plan(3), system=system)
    assert Manifest(kind=RunKind.CASE, name="case", backend="live", plan=planned, version=version).system_title == title


@pytest.mark.parametrize(
    ("key", "variant", "version"),
    [
        ("mydb --version", "", "1.2.3"),
        ("mydb --version", "@{}/patched", "1.3.0-rc.1"),
        ("mydb --version", "@2.0.1", "2.0.1"),
        ("4.0-dev", "", "4.0-dev"),
        ("no-such-db --version", "", ""),
        ("", "", ""),
    ],
)
def test_the_version_comes_from_the_name_or_config(tmp_path: Path, key: str, variant: str, version: str) -> None:
    for name, printed in (("mydb", "1.2.3"), ("patched", "1.3.0-rc.1")):
        (tmp_path / name).write_text(f"#!/bin/sh\necho 06:24:35.107479 a warning; echo mydb v{printed}, go1.22")
        (tmp_path / name).chmod(0o755)
    (tmp_path / "system.toml").write_text(f"command = 'mydb {{data}}'\nversion = '{key}'")
    manifest = spec_of(
        Requirements(name="test", nodes=3),
        RunKind.TEST,
        system=SystemSpec.parse(f"{tmp_path}{variant.format(tmp_path)}"),
    ).manifest
    assert manifest.version == version
