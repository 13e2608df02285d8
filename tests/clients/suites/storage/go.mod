// The module of the storage tests of Kubernetes. suite.py builds them; go mod tidy would drop them.
module storage

go 1.27.0

require k8s.io/apiserver v0.37.2

replace go.etcd.io/etcd/server/v3 => ./server
