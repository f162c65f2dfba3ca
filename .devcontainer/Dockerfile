# Linux with the bench's packages, etcd and Redis. The sources are mounted at /work; see docs/guides/install.md.
FROM python:3.11-slim-bookworm

RUN apt-get update \
    && apt-get install --yes --no-install-recommends curl etcd-server git procps redis-server \
    && rm -rf /var/lib/apt/lists/*

COPY requirements-dev.txt /tmp/
RUN pip install --no-cache-dir --root-user-action ignore -r /tmp/requirements-dev.txt

# On a Linux host, only your own user ID can write to the mounted sources.
ARG UID=1000
RUN useradd --non-unique --create-home --shell /bin/bash --uid "$UID" bench
USER bench

# Otherwise each new container would download Toxiproxy. A new volume takes the owner of the runs folder.
COPY faults /tmp/install/faults
RUN mkdir /home/bench/runs && cd /tmp/install \
    && HOME=/home/bench python -c "from faults.install.download import find_server; find_server(print)"
ENV HOME=/home/bench
WORKDIR /work

# Nodes need a local disk, and /work is usually a shared folder.
ENV BENCH_RUNS=/home/bench/runs
# Without this, etcd 3.4 warns about Apple's processors.
ENV ETCD_UNSUPPORTED_ARCH=arm64
CMD ["bash"]
