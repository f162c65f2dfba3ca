"""An isolated leader of a quorum queue confirms messages, which are then lost.

Needs rabbitmq-server, erl, epmd, pika, and the ports 29410 to 29433. Wrong Erlang cookies make the partitions.
"""

import os
import signal
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

import pika

NODES = {1, 2, 3}
os.environ |= {"ERL_EPMD_PORT": "29410", "ERL_EPMD_ADDRESS": "127.0.0.1", "RABBITMQ_ERLANG_COOKIE": "test"}
os.environ["ERL_AFLAGS"] = "+sbwt none -kernel inet_dist_use_interface {127,0,0,1}"
ERLANG = subprocess.check_output(["erl", "-noshell", "-eval", "io:put_chars(code:root_dir()), halt()"], text=True)


def evaluate(node, code):
    command = [f"{ERLANG}/bin/erl_call", "-address", f"127.0.0.1:2942{node}", "-c", "test", "-e"]
    return subprocess.run(command, input=f"{code}.\n", text=True, capture_output=True, check=False).stdout


def connect(node):
    return pika.BlockingConnection(pika.ConnectionParameters("127.0.0.1", 29430 + node)).channel()


def link(node, up):
    cookie, call = ("test", "net_adm:ping") if up else ("wrong", "disconnect_node")
    peers = ",".join(f"n{peer}@localhost" for peer in NODES - {node})
    evaluate(node, f"[erlang:set_cookie(N, {cookie}) || N <- [{peers}]], [{call}(N) || N <- [{peers}]]")


def publish(channel, queue, body, count):
    for _ in range(count):
        channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2))
        time.sleep(0.002)


def length(node, queue):
    return connect(node).queue_declare(queue, passive=True).method.message_count


def run_once(queue, uncommitted):
    old = connect(1)
    old.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum"})
    publish(old, queue, "first", 1)
    time.sleep(2)
    link(1, up=False)
    for channel in [old.connection.channel() for _ in range(uncommitted)]:  # Each adds an entry to the log.
        publish(channel, queue, "uncommitted", 1)
    time.sleep(3)
    leader = 2 if "n2@" in evaluate(2, f"ra_leaderboard:lookup_leader('%2F_{queue}')") else 3
    new = connect(leader)
    new.confirm_delivery()
    evaluate(1, "sys:suspend(ra_log_wal)")  # This stands in for a slow fsync, and makes the race certain.
    link(1, up=True)
    for _ in range(12):
        publish(new, queue, "replicated", 1)
        time.sleep(0.5)
    evaluate(1, "sys:resume(ra_log_wal)")
    time.sleep(1)
    before = length(leader, queue)
    link(leader, up=False)
    signal.alarm(3)
    try:
        publish(new, queue, "isolated", 10)
    except KeyboardInterrupt:
        print(f"{queue}: the isolated leader does not confirm")
    else:
        signal.alarm(0)
        print(f"{queue}: the isolated leader confirms 10 messages")
    time.sleep(3)
    link(leader, up=True)
    time.sleep(6)
    print(f"{queue}: {before} messages before the partition, and {length(5 - leader, queue)} after it")


def start(stack, command, env):
    process = subprocess.Popen(command, env=os.environ | env, stdout=subprocess.DEVNULL, start_new_session=True)
    stack.callback(os.killpg, stack.enter_context(process).pid, signal.SIGKILL)


signal.signal(signal.SIGALRM, signal.default_int_handler)
with tempfile.TemporaryDirectory() as work, ExitStack() as processes:
    start(processes, "epmd", {})
    members = "".join(f"cluster_formation.classic_config.nodes.{n} = n{n}@localhost\n" for n in NODES)
    for n in NODES:
        config = f"{work}/{n}.conf"
        Path(config).write_text(f"{members}listeners.tcp.1 = 127.0.0.1:2943{n}\n")
        settings = {"NODENAME": f"n{n}@localhost", "DIST_PORT": f"2942{n}", "CONFIG_FILE": config, "LOG_BASE": work}
        settings |= {"MNESIA_BASE": work, "ENABLED_PLUGINS_FILE": f"{work}/plugins"}
        variables = {f"RABBITMQ_{key}": value for key, value in settings.items()}
        start(processes, "rabbitmq-server", {"HOME": work} | variables)
    while not all("true" in evaluate(n, "rabbit:is_running()") for n in NODES):
        time.sleep(1)
    run_once("control", 0)
    run_once("long_tail", 300)
