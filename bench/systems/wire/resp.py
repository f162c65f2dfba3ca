"""The protocol of Redis and Valkey, RESP2 and RESP3 (https://redis.io/docs/latest/develop/reference/protocol-spec)."""

import re
from collections import deque
from typing import NoReturn

from bench.core.operations import Outcome
from bench.systems.wire.decoder import Complete, Incoming, Parser, Report, Write, as_key, ignore

BEGINNING = re.compile(rb"\*\d|[A-Za-z]+( [ -~]*)?\r\n")
"""An array, or an inline command."""
_READS = """
    ASKING AUTH COMMAND DBSIZE DISCARD ECHO EXEC HELLO INFO LASTSAVE MULTI PING QUIT READONLY READWRITE ROLE SELECT
    TIME UNWATCH WAIT WAITAOF WATCH PSUBSCRIBE PUBLISH PUBSUB PUNSUBSCRIBE SPUBLISH SSUBSCRIBE SUBSCRIBE SUNSUBSCRIBE
    UNSUBSCRIBE DUMP EXISTS EXPIRETIME KEYS MEMORY OBJECT PEXPIRETIME PTTL RANDOMKEY SCAN TOUCH TTL TYPE BITCOUNT
    BITPOS GET GETBIT GETRANGE MGET STRLEN HEXISTS HGET HGETALL HKEYS HLEN HMGET HRANDFIELD HSCAN HSTRLEN HVALS LINDEX
    LLEN LPOS LRANGE SCARD SDIFF SINTER SISMEMBER SMEMBERS SMISMEMBER SRANDMEMBER SSCAN SUNION ZCARD ZCOUNT ZMSCORE
    ZRANGE ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE XINFO XLEN XPENDING XRANGE XREAD
    XREVRANGE EVAL_RO EVALSHA_RO FCALL_RO SCRIPT SLOWLOG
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
    **dict.fromkeys(("BLMOVE", "BRPOPLPUSH", "COPY", "LMOVE", "RENAME", "RENAMENX", "RPOPLPUSH", "SMOVE"), slice(2)),
    **dict.fromkeys(("BLPOP", "BRPOP", "BZPOPMAX", "BZPOPMIN"), slice(-1)),
    **dict.fromkeys(("DEL", "UNLINK"), slice(None)),
    **dict.fromkeys(("MSET", "MSETNX"), slice(None, None, 2)),
}
"""The arguments of each writing command that are keys."""
SCRIPTS = ("EVAL", "EVALSHA", "FCALL")
"""These declare their keys, but can write others too."""
REFUSAL = re.compile(rb"-(ASK|CLUSTERDOWN|LOADING|MASTERDOWN|MOVED|NOAUTH|NOPERM|NOREPLICAS|OOM|READONLY|WRONGTYPE)\b")
"""The errors that a server sends in place of running a command. Any other may be a timeout."""


class RespDecoder:
    """Pairs commands and replies by their order."""

    def __init__(self, report: Report) -> None:
        self._report = report
        self._pending: deque[Complete] = deque()
        self._database = "0"

    def parse_requests(self, stream: Incoming) -> Parser[NoReturn]:
        while True:
            words = yield from _take_command(stream)
            if words:
                write = self._write_of(as_key(words[0]).upper(), words[1:])
                self._pending.append(self._report(write) if write else ignore)

    def parse_responses(self, stream: Incoming) -> Parser[NoReturn]:
        queued: list[Complete] = []  # The commands of a transaction take effect at its EXEC.
        while True:
            head = yield from _take_reply(stream)
            is_pushed = head.startswith(b">") or not self._pending
            if is_pushed:
                continue
            complete = self._pending.popleft()
            if head == b"+QUEUED":
                queued.append(complete)
            elif REFUSAL.match(head):
                complete(Outcome.FAILED)
            elif not head.startswith((b"-", b"!")):
                for each in (*queued, complete):
                    each(Outcome.OK)
                queued.clear()

    def _write_of(self, command: str, arguments: list[bytes]) -> Write | None:
        if command == "SELECT":
            self._database = as_key(arguments[0])
        if _is_read(command, arguments):
            return None
        if command in KEY_POSITIONS:
            is_plain = command in ("DEL", "UNLINK", "MSET") or (command == "SET" and len(arguments) == 2)
            return Write(command, self._keys(arguments[KEY_POSITIONS[command]]), is_understood=True, is_plain=is_plain)
        if command == "FLUSHALL" or (command == "FLUSHDB" and self._database == "0"):
            return Write(command, ranges=(("", ""),), is_understood=True)
        if command in SCRIPTS:
            count = int(arguments[1])
            return Write(command, self._keys(arguments[2 : 2 + count]))
        return Write(command)

    def _keys(self, names: list[bytes]) -> tuple[str, ...]:
        prefix = "" if self._database == "0" else f"{self._database}/"
        return tuple(prefix + as_key(name) for name in names)


def _is_read(command: str, arguments: list[bytes]) -> bool:
    if command in READING_SUBCOMMANDS:
        return READING_SUBCOMMANDS[command].fullmatch(as_key(arguments[0]).upper()) is not None
    return command in READS or (command == "GETEX" and len(arguments) == 1)


def _take_command(stream: Incoming) -> Parser[list[bytes]]:
    line = yield from stream.take_line()
    if not line.startswith(b"*"):
        return line.split()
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
        raise ValueError(f"{head[:20]!r} is no reply")
    return head
