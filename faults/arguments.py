"""Conversion of the public API's arguments to their annotated types.

Users' tests are rarely type-checked, and an argument of almost the right type fails silently: the word ``"hold"`` is
not `Mode.HOLD`, and the name ``"n1"`` is a collection of two letters. So each argument is converted or refused:

    annotation                       also accepts
    an enum                          its string value
    a tuple or another collection    any iterable, or one item by itself
    a named tuple, such as `Link`    a plain tuple or a list
    int                              a whole float

Any other value must have its type, within the limits of its `msgspec.Meta`, or a UserError says what is expected.
`msgspec.convert` alone does not suffice: it takes neither a single item for a collection, nor functions.
"""

import dataclasses
import inspect
import reprlib
import typing
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import Enum
from functools import cache, partial, wraps
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, ParamSpec, TypeVar

import msgspec

from faults.errors import UserError

P = ParamSpec("P")
T = TypeVar("T")
Converter = Callable[[Any], Any]

COLLECTIONS = (tuple, Sequence, Collection, Iterable)
OR_A_LIST = ", or a list of those"
TYPE_PHRASES: dict[object, str] = {
    str: "a string",
    int: "a whole number",
    float: "a number",
    bool: "True or False",
    Mapping: "a dict",
    NoneType: "None",
}


class _MismatchError(Exception):
    """A value does not fit its annotation. The message describes the values that do."""


def convert(value: object, annotation: Any, name: str, owner: str) -> Any:
    """Convert `value` to the type `annotation`, or raise a UserError that calls it the argument `name` of `owner`."""
    return _apply(_converter(annotation), value, name, owner)


def converts_arguments(function: Callable[P, T]) -> Callable[P, T]:
    """Make a function convert each argument to its annotated type, or raise UserError for one that does not fit."""
    signature = inspect.signature(function)
    owner = function.__name__

    @wraps(function)
    def call(*args: P.args, **kwargs: P.kwargs) -> T:
        try:
            bound = signature.bind(*args, **kwargs)
        except TypeError as error:
            names = ", ".join(name for name in signature.parameters if name != "self")
            raise UserError(f"cannot call {owner}: {error}; it takes {names or 'no arguments'}") from None
        converters = _parameter_converters(function)
        for name, value in bound.arguments.items():
            bound.arguments[name] = _apply(converters[name], value, name, owner)
        return function(*bound.args, **bound.kwargs)

    return call


def converts_method_arguments(cls: type[T]) -> type[T]:
    """Make each public method of a class convert its arguments to their annotated types, or raise UserError."""
    for name, member in list(vars(cls).items()):
        if inspect.isfunction(member) and not name.startswith("_"):
            setattr(cls, name, converts_arguments(member))
    return cls


def convert_fields(instance: Any, owner: str = "") -> None:
    """Convert each field to its annotated type in place, or raise a UserError that names `owner` or the class."""
    cls: type = type(instance)
    defaults = _field_defaults(cls)
    for name, converter in _field_converters(cls).items():
        value = getattr(instance, name)
        if value is defaults[name]:  # Most fields of most requests and results.
            continue
        converted = _apply(converter, value, name, owner or cls.__name__)
        if converted is value:
            continue
        if isinstance(instance, msgspec.Struct):
            msgspec.structs.force_setattr(instance, name, converted)
        else:
            object.__setattr__(instance, name, converted)


def _apply(converter: Converter, value: object, name: str, owner: str) -> Any:
    try:
        return converter(value)
    except _MismatchError as expected:
        raise UserError(f"invalid {name} for {owner}: {reprlib.repr(value)}; expected {expected}") from None


# From annotations to converters. Annotations are read at the first call, when all their names are defined.


@cache
def _parameter_converters(function: Callable[..., object]) -> dict[str, Converter]:
    annotations = typing.get_type_hints(function, include_extras=True)
    converters: dict[str, Converter] = {}
    for name, parameter in inspect.signature(function).parameters.items():
        converter = _converter(annotations.get(name, Any))
        if parameter.kind is parameter.VAR_POSITIONAL:
            converter = partial(_convert_each, converter)
        elif parameter.kind is parameter.VAR_KEYWORD:
            converter = partial(_to_dict, _unchanged, converter)
        converters[name] = converter
    return converters


@cache
def _field_converters(cls: Any) -> dict[str, Converter]:
    annotations = typing.get_type_hints(cls, include_extras=True)
    names = cls._fields if issubclass(cls, tuple) else _field_defaults(cls)
    return {name: _converter(annotations[name]) for name in names}


@cache
def _field_defaults(cls: Any) -> dict[str, object]:
    fields = msgspec.structs.fields(cls) if issubclass(cls, msgspec.Struct) else dataclasses.fields(cls)
    return {field.name: field.default for field in fields}


def _converter(annotation: Any) -> Converter:
    cls = typing.get_origin(annotation) or annotation
    parts = typing.get_args(annotation)
    if isinstance(cls, TypeVar) and cls.__constraints__:
        return partial(_to_first_match, [_converter(part) for part in cls.__constraints__], False)
    if cls in (Any, object) or isinstance(cls, TypeVar):
        return _unchanged
    if cls is Annotated:
        return partial(_within_limits, _converter(parts[0]), annotation)
    if cls in (UnionType, typing.Union):
        return partial(_to_first_match, [_converter(part) for part in parts], NoneType in parts)
    if cls is Literal:
        return partial(_to_choice, {word: word for word in parts})
    if cls is type:
        return partial(_require_subclass, parts[0] if parts else object)
    if cls is Mapping:
        return partial(_to_dict, *map(_converter, parts))
    if cls in COLLECTIONS:
        return partial(_to_tuple, _converter(parts[0]))
    if cls is Callable:
        return _require_plain_function
    if cls is str:
        return _to_string
    if cls in (int, float):
        return partial(_to_number, cls)
    if issubclass(cls, Enum):
        return partial(_to_choice, {member.value: member for member in cls})
    if issubclass(cls, tuple):
        return partial(_to_named_tuple, cls)
    return partial(_require_instance, cls)


# Converters. Each takes the value last.


def _unchanged(value: T) -> T:
    return value


def _require_instance(cls: type, value: T) -> T:
    if not isinstance(value, cls):
        raise _MismatchError(TYPE_PHRASES.get(cls, f"{cls.__name__}(...)"))
    return value


def _require_plain_function(value: object) -> object:
    if not callable(value):
        raise _MismatchError("a function")
    if inspect.iscoroutinefunction(value):
        raise _MismatchError("a plain `def` (a call of an async function runs none of its body)")
    return value


def _to_string(value: object) -> str:
    """Return a string as a plain `str`, because a subclass cannot be serialized. Refuse any other value."""
    if type(value) is str:
        return value
    return str.__str__(_require_instance(str, value))


def _require_subclass(base: type, value: object) -> type:
    if not (isinstance(value, type) and issubclass(value, base)):
        raise _MismatchError(f"a subclass of {base.__name__}")
    return value


def _to_number(cls: type, value: object) -> object:
    if type(value) is int or (cls is float and isinstance(value, float)):
        return value
    if isinstance(value, float) and value.is_integer():
        return int(value)
    raise _MismatchError(TYPE_PHRASES[cls])


def _to_choice(choices: Mapping[str, T], value: object) -> T:
    if not (isinstance(value, str) and value in choices):
        raise _MismatchError(f"one of {', '.join(map(repr, choices))}")
    return choices[value]


def _within_limits(converter: Converter, annotation: Any, value: object) -> object:
    converted = converter(value)
    try:
        msgspec.convert(converted, annotation)
    except msgspec.ValidationError as error:
        _, limits = typing.get_args(annotation)
        raise _MismatchError(limits.description or str(error).removeprefix("Expected ")) from None
    return converted


def _to_first_match(converters: Sequence[Converter], is_optional: bool, value: object) -> object:
    if value is None and is_optional:
        return None
    expected = []
    for converter in converters:
        try:
            return converter(value)
        except _MismatchError as error:
            expected.append(str(error))
    distinct = [phrase for phrase in expected if f"{phrase}{OR_A_LIST}" not in expected]
    raise _MismatchError(" or ".join(distinct))


def _convert_each(converter: Converter, values: Iterable[object]) -> tuple[object, ...]:
    return tuple(map(converter, values))


def _to_tuple(convert_item: Converter, value: Any) -> tuple[object, ...]:
    if convert_item is _unchanged and type(value) is tuple:  # Each `Invoke` of a history comes this way.
        return value
    is_collection = isinstance(value, Iterable) and not isinstance(value, str | bytes)
    if convert_item is _unchanged:
        if is_collection and not isinstance(value, Mapping):
            return tuple(value)
        return (value,)
    # One item can be a tuple itself, as a `Link` is. A list of two nodes must not pass for one direction of a link.
    if not isinstance(value, list):
        try:
            return (convert_item(value),)
        except _MismatchError as error:
            if not is_collection:
                raise _MismatchError(f"{error}{OR_A_LIST}") from None
    # The order of a set changes from process to process, and a seed must repeat its run.
    items = sorted(value, key=str) if isinstance(value, set | frozenset) else value
    try:
        return _convert_each(convert_item, items)
    except _MismatchError as error:
        raise _MismatchError(f"each item to be {error}") from None


def _to_named_tuple(cls: Any, value: object) -> object:
    converters = _field_converters(cls)
    if not isinstance(value, tuple | list) or len(value) != len(converters):
        raise _MismatchError(TYPE_PHRASES.get(cls, f"{cls.__name__}({', '.join(converters)})"))
    fields = [converter(field) for converter, field in zip(converters.values(), value, strict=True)]
    return cls(*fields)


def _to_dict(convert_key: Converter, convert_value: Converter, value: Any) -> dict[object, object]:
    _require_instance(Mapping, value)
    return {convert_key(key): convert_value(item) for key, item in value.items()}
