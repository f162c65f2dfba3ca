[ -d raft_bench ] && export PATH="$PWD/.venv/bin:$PATH" PYTHONPATH="$PWD"  # Run from a clone.
cd "$(dirname "$0")" && exec python -m raft_bench replay case.json "$@"
