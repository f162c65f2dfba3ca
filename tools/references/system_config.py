"""The page of a system config's keys, from the JSON Schema that editors use too."""

import json
from collections.abc import Iterator, Mapping

from bench.core.capabilities import CAPABILITIES
from bench.systems.config.json_schema import WITH_FIELD, Schema, json_schema
from bench.systems.config.schema import SystemConfig
from tools.references import markdown

INTRODUCTION = """# The keys of a system config

A *system config* is a TOML file that tells the bench how to run a system. [The guide](../guides/your-database.md) shows
how to write one. Only `command` is required, unless the system config `extends` another.
Top-level keys must come before the first `[table]`. A value is a string unless this page names another type.
Three terms recur:

- A *field* is a name in braces, such as `{data}`, which the bench replaces. [Fields](#fields) lists them all.
- A *JSON path* locates a value in a JSON response. It is either plain, such as `kvs.0.value`, or a
  [JMESPath](https://jmespath.org) expression.
- An *action* is something that the bench does to one node as its operator, such as asking for the leader."""
SECTIONS = {
    "extends": ("Starting a node", ""),
    "nodes": ("The shape of the cluster", "[A guide](../guides/clusters.md) has an example for each of these."),
    "put": ("Clients", ""),
    "init": ("Actions", "In place of a table, the client file may have a function of the same name."),
    "consistency": ("Claims", "With these keys, a system promises more or less than [the contract](contract.md)."),
    "compacts_after": ("Files and logs", ""),
    "requires": ("Installation and versions", ""),
}
"""The title and the introduction of each group of top-level keys, by the first key of the group."""
TABLES = {
    "PutRequest": "Write request",
    "GetRequest": "Read request",
    "CasRequest": "Compare-and-set request",
    "NodeAction": "Action",
    "LeaderAction": "Leader query",
    "StatusAction": "Status query",
    "NodeList": "Node list",
    "Role": "Role",
    "TlsTable": "Certificates",
    "Expected": "Expected event",
    "LogPatterns": "Log settings",
}
"""The title of each kind of table, by its name in the schema."""
FIELDS = """## Fields

These fields are available in commands, `files`, `env` and actions:

| field | value |
|---|---|
| `{node}`, `{n}` | The node's name and its number, such as `n1` and `1`. |
| `{ordinal}` | The node's number if you count from 0: `0` for `n1`. |
| `{role}` | The name of the node's role. |
| `{folder}` | The node's own folder. |
| `{data}` | The folder `data` in `{folder}`. Faults of disks act only on this one. |
| `{shared}` | A folder that all nodes have in common, for example for certificates. |
| `{client}`, `{client.host}`, `{client.port}` | The address at which the node must listen, and its two parts. Every name in `ports` has these three fields. Unless a port is named `client`, that name means the first port for clients. |
| `{public}`, `{public.host}`, `{public.port}` | The address that the node should [advertise to clients](../guides/clusters.md#clients-that-discover-nodes), and use in redirects. Connections to it pass through the bench. |
| `{admin.public}`, `{admin.public.host}`, `{admin.public.port}` | The same for another port for clients, here one named `admin`. |
| `{peer:n2}`, `{client.port:n1}` | A field above, but for the node after the colon. |
| `{peers}` | The addresses of the other members, as one argument with commas. |
| `{members}` | The same, but with this node. A node that has yet to join is not a member. |
| `{peers...}`, `{members...}` | The same addresses as separate arguments. |
| `{peers.http}`, `{members.http}`, `{peers.http...}` | The same nodes in the format of the [list](#node-list) `[lists.http]`. |
| `{nodes}`, `{size}` | The members' names with commas, and their number. |
| `{members:server}` | Any of these lists, or `{size}`, for one role only. |
| `{each:TEXT}`, `{each server:TEXT}` | TEXT once for each member, or for each node of a role, with that node's fields. It gives lines in a file, and separate arguments in a command. For one argument, use a [list](#node-list). |
| `{bootstrap}` | `true` on the first member unless its data was wiped, and `false` otherwise. |
| `{settings.heartbeat_timeout_ms}`, `{settings.snapshot_threshold}` | Any field of the run's [settings](api.md#settings) or [node settings](api.md#nodesettings), for a program that should follow `--profile` and the search. |
| `{python}` | The Python interpreter that runs the bench. |
| `{release}` | The folder of the [version](../guides/versions.md#versions-and-options) under test. By default, it is the system config's folder. |

Requests have only these fields:

| field | value |
|---|---|
| `{key}`, `{value}` | The key, and the value to write. In `path`, they are percent-encoded. |
| `{key:base64}`, `{value:base64}` | The same in Base64. |
| `{expected}` | In `[cas]`, the version that the key must have. |

To write the text `{name}` itself, double the braces: `{{name}}`. Braces around anything but a name need no doubling, so
JSON can stay as it is."""  # noqa: E501
CAPABILITIES_INTRODUCTION = """## Capabilities

A *capability* is something that a test or a round `needs`. Some come from the machine, and others from the keys above.
Without it, the test is skipped, and a search leaves the round out. `unsupported` switches a capability off. The name of
a [client function](../guides/workloads.md), such as `cas`, is a capability too."""
SHARED_KEYS = {
    "GetRequest": "PutRequest",
    "CasRequest": "PutRequest",
    "LeaderAction": "NodeAction",
    "StatusAction": "LeaderAction",
}
"""For each table that repeats keys of an earlier one, that earlier table."""


def page() -> str:
    schema = json_schema()
    schema["properties"]["ports"]["default"] = SystemConfig(command="mydb").ports  # The schema omits a factory's value.
    blocks = [INTRODUCTION, *_top_level(schema["properties"]), "## Tables"]
    for name in sorted(schema["definitions"], key=list(TABLES).index):
        blocks.extend(_table(name, schema["definitions"]))
    blocks.append(FIELDS)
    blocks.append(CAPABILITIES_INTRODUCTION)
    blocks.append(markdown.bullets(f"**`{name}`**: {meaning}" for name, meaning in CAPABILITIES.items()))
    return markdown.join(blocks)


def _table(name: str, tables: Mapping[str, Schema]) -> Iterator[str]:
    table = tables[name]
    keys = table["properties"]
    text = table["description"]
    if name in SHARED_KEYS:
        earlier = SHARED_KEYS[name]
        shared = [key for key in keys if keys[key] == tables[earlier]["properties"].get(key)]
        keys = {key: keys[key] for key in keys if key not in shared}
        names = ", ".join(f"`{key}`" for key in shared)
        text += f" These keys are as in the {_link(earlier)}: {names}."
    yield f"### {TABLES[name]}"
    yield markdown.wrap(text)
    yield _list_of_keys(keys, table["required"])


def _top_level(keys: Mapping[str, Schema]) -> Iterator[str]:
    groups: list[dict[str, Schema]] = []
    for name, key in keys.items():
        if name in SECTIONS:
            groups.append({})
        groups[-1][name] = key
    for (title, introduction), group in zip(SECTIONS.values(), groups, strict=True):
        yield f"## {title}"
        yield markdown.wrap(introduction)
        yield _list_of_keys(group, required=[])


def _list_of_keys(keys: Mapping[str, Schema], required: list[str]) -> str:
    items = []
    for name, key in keys.items():
        meaning = key["description"]
        if name in required:
            meaning = f"Required. {meaning}"
        if "default" in key:
            meaning += f" The default is `{_as_toml(key['default'])}`."
        kind = _type_of(key)
        title = f"**`{name}`**" if kind == "string" else f"**`{name}`** ({kind})"
        items.append(f"{title}: {meaning}")
    return markdown.bullets(items)


def _as_toml(value: object) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{name} = {_as_toml(item)}" for name, item in value.items()) + " }"
    return json.dumps(value)


def _type_of(key: Schema) -> str:
    """Return the values of a key in words, such as "string, or list of strings"."""
    match key:
        case {"anyOf": choices} | {"allOf": choices}:
            return ", or ".join(_type_of(choice) for choice in choices if choice != WITH_FIELD)
        case {"$ref": reference}:
            return _link(reference.rpartition("/")[2])
        case {"enum": values}:
            return ", ".join(f'`"{value}"`' for value in values)
        case {"type": "array", "items": items}:
            return f"list of {_plural(items)}"
        case {"type": "object", "additionalProperties": values}:
            return f"table of {_plural(values)}"
        case {"type": "object"}:
            return "table"
        case _:
            return str(key["type"])


def _plural(item: Schema) -> str:
    words = _type_of(item)
    if "$ref" in item:
        return words.replace("](", "s](")
    if item.get("type") == "array":
        return words.replace("list", "lists", 1)
    return words if "enum" in item else f"{words}s"


def _link(table: str) -> str:
    return f"[{TABLES[table].lower()}](#{markdown.anchor(TABLES[table])})"
