"""The protocol of Redis and Valkey, RESP2 and RESP3 (https://redis.io/docs/latest/develop/reference/protocol-spec)."""

import hashlib
import itertools
import re
import shlex
from collections import deque
from typing import NamedTuple, NoReturn

from bench.core.operations import Outcome
from bench.core.timeline import RequestEffect, value_digest
from bench.systems.wire.decoder import Complete, Incoming, Parser, Report, Write, as_key, ignore

BEGINNING = re.compile(rb"\*\d|[A-Za-z]+( [ -~]*)?\r\n")
"""An array, or an inline command."""
_READS = """
    ASKING AUTH COMMAND DBSIZE DISCARD ECHO EXEC HELLO INFO LASTSAVE MULTI PING QUIT READONLY READWRITE ROLE
    TIME UNWATCH WAIT WAITAOF WATCH PUBLISH PUBSUB SPUBLISH DUMP EXISTS EXPIRETIME KEYS MEMORY OBJECT PEXPIRETIME PTTL
    RANDOMKEY SCAN TOUCH TTL TYPE BITCOUNT BITPOS GET GETBIT GETRANGE MGET STRLEN HEXISTS HGET HGETALL HKEYS HLEN
    HMGET HRANDFIELD HSCAN HSTRLEN HVALS LINDEX LLEN LPOS LRANGE SCARD SDIFF SINTER SISMEMBER SMEMBERS SMISMEMBER
    SRANDMEMBER SSCAN SUNION ZCARD ZCOUNT ZMSCORE ZRANGE ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYSCORE ZREVRANK ZSCAN
    ZSCORE XINFO XLEN XPENDING XRANGE XREAD XREVRANGE EVAL_RO EVALSHA_RO FCALL_RO SCRIPT SLOWLOG
"""
READS = frozenset(_READS.split())
"""The commands that change no key by themselves."""
READING_SUBCOMMANDS = {
    "CLIENT": re.compile("CAPA|GETNAME|ID|INFO|LIST|MAINT_NOTIFICATIONS|SETINFO|SETNAME|TRACKING"),
    "CLUSTER": re.compile("INFO|KEYSLOT|MYID|NODES|SHARDS|SLOTS"),
    "CONFIG": re.compile("GET"),
    "SENTINEL": re.compile("CKQUORUM|GET-.*|MASTERS?|PRIMARY|PRIMARIES|REPLICAS|SENTINELS|SLAVES"),
}
_WRITES_OF_ONE_KEY = """
    APPEND DECR DECRBY GETDEL GETEX GETSET INCR INCRBY INCRBYFLOAT PSETEX SET SETBIT SETEX SETNX SETRANGE EXPIRE
    EXPIREAT PERSIST PEXPIRE PEXPIREAT RESTORE HDEL HINCRBY HINCRBYFLOAT HMSET HSET HSETNX LINSERT LPOP LPUSH LPUSHX
    LREM LSET LTRIM RPOP RPUSH RPUSHX SADD SPOP SREM ZADD ZINCRBY ZPOPMAX ZPOPMIN ZREM ZREMRANGEBYRANK
    ZREMRANGEBYSCORE PFADD XACK XADD XDEL XTRIM
"""
KEY_POSITIONS = {
    **dict.fromkeys(_WRITES_OF_ONE_KEY.split(), slice(1)),
    **dict.fromkeys(("BLMOVE", "BRPOPLPUSH", "LMOVE", "RENAME", "RENAMENX", "RPOPLPUSH", "SMOVE"), slice(2)),
    **dict.fromkeys(("BLPOP", "BRPOP", "BZPOPMAX", "BZPOPMIN"), slice(-1)),
    **dict.fromkeys(("DEL", "UNLINK"), slice(None)),
    **dict.fromkeys(("MSET", "MSETNX"), slice(None, None, 2)),
    "COPY": slice(1, 2),
}
"""The arguments of each writing command that are keys."""
SETS = re.compile(
    r"APPEND|COPY|[HZ]?(INCR|DECR)\w*|(GET|H|HM|L|M)?SET(NX|BIT|RANGE)?|LINSERT|[LR]PUSHX?|(PF|S|X|Z)ADD|PERSIST"
)
"""The commands that cannot make a key vanish, unless SET has one of `EXPIRIES`."""
EXPIRIES = frozenset((b"EX", b"PX", b"EXAT", b"PXAT"))
TTL_UNITS_S = {"EX": 1, "EXPIRE": 1, "SETEX": 1, "PX": 0.001, "PEXPIRE": 0.001, "PSETEX": 0.001}
"""The commands and options that take a time to live."""
DELETES = re.compile(r"DEL|GETDEL|GETEX|P?EXPIRE(AT)?|UNLINK")
"""The commands that cannot give a key another value."""
VALUE_POSITIONS = {
    **dict.fromkeys(("GETSET", "SET", "SETNX"), slice(1, 2)),
    **dict.fromkeys(("PSETEX", "SETEX"), slice(2, 3)),
    **dict.fromkeys(("MSET", "MSETNX"), slice(1, None, 2)),
}
"""The arguments that are the whole new values of the keys."""
CONDITIONAL = re.compile(r"COPY|DEL|GETDEL|GETEX|M?SETNX|PERSIST|P?EXPIRE(AT)?|RENAMENX|SET|UNLINK")
"""The commands that have changed nothing if their reply is one of `NOTHING`, unless SET has the option GET."""
NOTHING = (b":0", b"$-1", b"*-1", b"_")
SUBSCRIPTION = re.compile(r"[PS]?(UN)?SUBSCRIBE")
"""The commands whose replies are pushed, and so cannot be paired with them."""
SCRIPTS = ("EVAL", "EVALSHA", "FCALL")
"""The commands that run a script. A script declares its keys, but can write others too."""
SCRIPT_CALL = re.compile(rb"""\.p?call\b(?:\(\s*["'](\w+))?""")
"""A call in a script, with its command if that is a constant."""
REFUSAL = re.compile(
    rb"-(ASK|CLUSTERDOWN|EXECABORT|LOADING|MASTERDOWN|MOVED|NOAUTH|NOPERM|NOREPLICAS|NOSCRIPT|OOM|READONLY|WRONGTYPE)\b"
    rb"|-ERR (Errors trying|invalid expire|no such key|syntax error|unknown command|value is not|wrong number)"
)
"""The errors that a server sends in place of running a command. Any other may be a timeout."""
_reading_scripts: set[bytes] = set()
"""The digests of the loaded scripts that only read. A client may call one over another connection."""


class _Pending(NamedTuple):
    complete: Complete = ignore
    is_conditional: bool = False
    is_discard: bool = False
    previous_database: str | None = None
    """For a SELECT, the database that stays if the server refuses it."""


class RespDecoder:
    """A decoder for the Redis protocol (RESP), which pairs commands and replies by their order."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._pending: deque[_Pending] = deque()
        self._queued: list[Complete] = []
        """The commands of a transaction, which take effect at its EXEC."""
        self._database = "0"

    def parse_requests(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            words = yield from _take_command(stream)
            command = as_key(words[0]).upper() if words else ""
            if not command or SUBSCRIPTION.fullmatch(command):
                continue
            if command == "SELECT":
                self._pending.append(_Pending(previous_database=self._database))
                self._database = as_key(words[1])
            elif write := self._write_of(command, words[1:]):
                self._pending.append(_Pending(self._report(write), write.is_conditional))
            else:
                self._pending.append(_Pending(is_conditional=command == "EXEC", is_discard=command == "DISCARD"))

    def parse_responses(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            head = yield from _take_reply(stream)
            is_pushed = head.startswith(b">") or not self._pending
            if not is_pushed:
                self._on_reply(self._pending.popleft(), head)

    def _on_reply(self, pending: _Pending, head: bytes) -> None:
        if pending.previous_database is not None and head != b"+OK":
            if self._pending or head == b"+QUEUED":
                raise ValueError("the database of the commands after this SELECT is uncertain")
            self._database = pending.previous_database
        if head == b"+QUEUED":
            self._queued.append(pending.complete)
            return
        is_refused = REFUSAL.match(head) and b" script" not in head  # A script may fail after its first write.
        has_failed = is_refused or pending.is_discard or (pending.is_conditional and head in NOTHING)
        if has_failed or not head.startswith((b"-", b"!")):
            for complete in (*self._queued, pending.complete):
                complete(Outcome.FAILED if has_failed else Outcome.OK)
        self._queued.clear()

    def _write_of(self, command: str, arguments: list[bytes]) -> Write | None:
        if command == "SCRIPT" and arguments[0].upper() == b"LOAD" and _only_reads(arguments[1]):
            _reading_scripts.add(hashlib.sha1(arguments[1], usedforsecurity=False).hexdigest().encode())
        if _is_read(command, arguments):
            return None
        if command in KEY_POSITIONS:
            return self._write_of_keys(command, arguments)
        if command == "FLUSHALL" or (command == "FLUSHDB" and self._database == "0"):
            return Write(command, ranges=(("", ""),), is_understood=True, effect=RequestEffect.DELETE)
        if command == "SHUTDOWN" and b"ABORT" not in map(bytes.upper, arguments):
            return Write(command, is_understood=True, effect=RequestEffect.STOP)
        if command in SCRIPTS:
            count = int(arguments[1])
            return Write(command, self._keys(arguments[2 : 2 + count]))
        return Write(command)

    def _write_of_keys(self, command: str, arguments: list[bytes]) -> Write:
        write = Write(command, self._keys(arguments[KEY_POSITIONS[command]]), is_understood=True)
        values = arguments[VALUE_POSITIONS.get(command, slice(0))]
        write = write._replace(effect=_effect_of(command, arguments), digests=tuple(map(value_digest, values)))
        write = write._replace(ttl_s=_ttl_s(command, arguments))
        returns_old_value = command == "SET" and b"GET" in map(bytes.upper, arguments[2:])
        write = write._replace(is_conditional=bool(CONDITIONAL.fullmatch(command)) and not returns_old_value)
        if command == "MSET" or (command == "SET" and len(arguments) == 2):
            return write._replace(plain_as="put")
        return write._replace(plain_as="delete") if command in ("DEL", "UNLINK") else write

    def _keys(self, names: list[bytes]) -> tuple[str, ...]:
        prefix = "" if self._database == "0" else f"{self._database}/"
        return tuple(prefix + as_key(name) for name in names)


def _effect_of(command: str, arguments: list[bytes]) -> RequestEffect:
    expires = command == "SET" and not EXPIRIES.isdisjoint(map(bytes.upper, arguments[2:]))
    if SETS.fullmatch(command) and not expires:
        return RequestEffect.SET
    return RequestEffect.DELETE if DELETES.fullmatch(command) else RequestEffect.SET_OR_DELETE


def _ttl_s(command: str, arguments: list[bytes]) -> float:
    options = {"SET": arguments[2:], "GETEX": arguments[1:]}.get(command, [command.encode(), *arguments[1:2]])
    for name, amount in itertools.pairwise(options):
        if amount.isdigit() and (unit_s := TTL_UNITS_S.get(as_key(name).upper())):
            return int(amount) * unit_s
    return 0.0


def _only_reads(script: bytes) -> bool:
    return all(as_key(command).upper() in READS for command in SCRIPT_CALL.findall(script))


def _is_read(command: str, arguments: list[bytes]) -> bool:
    if command in READING_SUBCOMMANDS:
        return READING_SUBCOMMANDS[command].fullmatch(as_key(arguments[0]).upper()) is not None
    if command in ("EVAL", "EVALSHA"):
        return _only_reads(arguments[0]) if command == "EVAL" else arguments[0].lower() in _reading_scripts
    return command in READS or (command == "GETEX" and len(arguments) == 1)


def _take_command(stream: Incoming) -> Parser[list[bytes]]:
    line = yield from stream.take_line()
    if not line.startswith(b"*"):
        if b"\\" in line:  # Redis splits an inline command as a shell would, except for escapes.
            raise ValueError("the inline command has an escape")
        return [word.encode("latin-1") for word in shlex.split(line.decode("latin-1"))]
    words = []
    for _ in range(int(line[1:])):
        length = yield from stream.take_line()
        word = yield from stream.take(int(length.removeprefix(b"$")) + len(b"\r\n"))
        words.append(word.removesuffix(b"\r\n"))
    return words


def _take_reply(stream: Incoming) -> Parser[bytes]:
    """Take a whole reply, and return its first line."""
    head = yield from stream.take_line()
    kind = chr(head[0])
    if kind in "$!=" and head != b"$-1":
        yield from stream.take(int(head[1:]) + len(b"\r\n"))
    elif kind in "*~>%":
        values_per_element = 2 if kind == "%" else 1
        for _ in range(values_per_element * int(head[1:])):
            yield from _take_reply(stream)
    elif kind not in "+-:_#,($":
        raise ValueError(f"{head[:20]!r} is not a RESP reply")
    return head
