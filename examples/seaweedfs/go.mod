module kv

go 1.24

require github.com/seaweedfs/raft v1.2.4
