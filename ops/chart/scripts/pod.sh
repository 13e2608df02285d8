#!/bin/bash
# Runs the command of a container in the pod of a machine.
set -euo pipefail

# Scaling down removes no machine from the cluster. Its vote would stay, and count as a failure.
if [ "${POD_NAME##*-}" -gt 2 ] && [ ! -e "$ETCD_DATA_DIR/node.json" ]; then
  echo "$POD_NAME does not start: this chart runs three machines; scale back to 3" >&2
  exit 1
fi

# The addresses of the machines get the real domain, whatever tls.clusterDomain says.
domain=$(hostname -d 2>/dev/null || true)
if [[ $domain == *.*.svc.* ]]; then
  set -- "${@//".svc.$CLUSTER_DOMAIN:"/.svc.${domain#*.*.svc.}:}"
fi
exec "$@"
