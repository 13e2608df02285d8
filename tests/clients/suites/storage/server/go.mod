// Stands for etcd's server, of which the tests of Kubernetes use only the package embed.
module go.etcd.io/etcd/server/v3

go 1.27.0
