"""Options whose values a system config lists."""

from pathlib import Path

import pytest

from bench.systems.config.definition import Definition
from bench.systems.config.reading import read
from bench.systems.spec import SHIPPED, SystemSpec
from faults.errors import UserError

EXAMPLES = sorted(Path(__file__).parents[5].glob("examples/*/system.toml"))
FREE_OPTIONS = {"sync", "compact", "settle_s", "min_replicas", "purge", "resend"}
"""The options of shipped and example configs that take a number or a duration."""
OWN = 'command = "db {sync} {cache}"\noptions = { sync = "never", cache = "16" }\n'
LISTED = OWN + 'choices.sync = ["never", "always"]'
ETCD = 'extends = "etcd"\n'


@pytest.fixture(autouse=True)
def own_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def fields_of(name: str, config: str = "") -> dict[str, str]:
    Path("db.toml").write_text(config)
    definition = SystemSpec.parse(name).definition
    assert isinstance(definition, Definition)
    return definition.release.fields


@pytest.mark.parametrize(
    ("name", "config", "error"),
    [
        ("etcd@reads=serialisable", "", "reads has no value 'serialisable'; use one of linearizable, serializable$"),
        ("etcd@3.5.17@no_fsync=True", "", "no_fsync has no value 'True'"),
        ("etcd@reads=", "", "reads has no value ''"),
        ("redis_cluster@announce=prot", "", "use one of client-port, port$"),
        ("db.toml@sync=alway", LISTED, "^the option sync has no value 'alway'; use one of never, always$"),
        ("db.toml@sync=always", OWN + 'choices.sync = ["always"]', "db.toml:2: the option sync has no value 'never'"),
        ("db.toml", OWN + 'choices.snyc = ["never"]', "db.toml:3: at choices.snyc: there is no option `snyc`"),
        ("db.toml", 'command = "db"\noptions.sync = ["never", "always"]', "list its values in choices"),
        ("db.toml@reads=serialisable", ETCD, "or set choices.reads to a list that has it"),
        ("db.toml", ETCD + 'options.reads = "serialisable"', "db.toml:2: the option reads has no value"),
        ("db.toml@no_fsync=yes", ETCD + "choices.reads = []", "no_fsync has no value 'yes'"),
    ],
)
def test_a_value_that_is_not_listed_is_refused(name: str, config: str, error: str) -> None:
    with pytest.raises(UserError, match=error):
        fields_of(name, config)


@pytest.mark.parametrize(
    ("name", "config"),
    [
        ("nats@sync=90s", ""),
        ("db.toml@sync=always", LISTED),
        ("db.toml@cache=64", LISTED),
        ("db.toml@sync=sometimes", OWN),
        ("db.toml@reads=lease", ETCD + 'choices.reads = ["linearizable", "lease"]'),
        ("db.toml@reads=lease", ETCD + "choices.reads = []"),
    ],
)
def test_a_listed_or_free_value_is_accepted(name: str, config: str) -> None:
    option, _, value = name.partition("@")[2].partition("=")
    assert fields_of(name, config)[option] == value


@pytest.mark.parametrize("name", [*SHIPPED, *map(str, EXAMPLES)], ids=lambda name: Path(name).parent.name or name)
def test_each_shipped_option_among_words_lists_values_that_load(name: str) -> None:
    file = SystemSpec.parse(name).config_file
    assert file is not None
    config = read(file)
    assert config.choices.keys() == config.options.keys() - FREE_OPTIONS
    for option, values in config.choices.items():
        for value in values:
            assert fields_of(f"{name}@{option}={value}")[option] == value


def test_the_name_and_config_of_a_stored_run_are_readable_with_any_value() -> None:
    assert SystemSpec.parse("etcd@reads=serialisable").title() == "etcd (reads=serialisable)"
    Path("db.toml").write_text(ETCD + 'options.reads = "serialisable"')
    assert read(Path("db.toml")).options["reads"] == "serialisable"
