# shellcheck shell=bash
# Follows docs/guides/kubernetes.md. These steps, kubectl and the control plane run without emulation,
# beside the guest. The guest is the cluster's only machine, with the kubelet, kube-proxy and CoreDNS.
manifests=payload/hearth/deploy/kubernetes last_manifests=payload/last/deploy/kubernetes
inside() { "$PYTHON" "$SCRIPTS/run.py" --inside "$*"; }
send() { inside "base64 -d <<< $(tar cz "$@" | base64 -w0) | tar xzm"; }
daemon() { setsid "$@" > "${1##*/}.log" 2>&1 & }
service() { kubectl get service hearth -o 'jsonpath={.spec.clusterIP}'; }
client() { inside /mnt/hearth/target/release/nsctl -n "$(service)" "$@"; }
healthy() { soon 900 says '3 of 3' client cluster health; }
lamp() { soon 120 client lookup lab.lamp; }
# Applies the settings for joining, as the comments of the file say.
joining() { sed -i '/- name: HEARTH_NODE_ID/,/value: 1=/d; s/#- {name/- {name/' hearth.yaml && kubectl apply -f hearth.yaml; }
image_in() { awk '$1 == "image:" {print $2}' "$1/hearth.yaml"; }
# Applies the manifest of a directory, without the rule that gives each pod its own machine.
deploy() { sed '/^      affinity:/,/matchLabels/d' "$1/hearth.yaml" > hearth.yaml && kubectl apply -f hearth.yaml; }
# Runs a command that starts a rolling update, while a stock program registers a new name each second.
roll() {
    cp "$SCRIPTS/writer.py" .
    send writer.py
    inside "rm -f enough; systemd-run -qd -p StandardOutput=truncate:/root/writes python3 -u writer.py $(service)"
    trap 'inside touch enough' EXIT
    "$@"
    kubectl rollout status statefulset hearth
    healthy
    inside 'touch enough; soon 70 says longest cat writes; grep -q "^0 of .* 0 were lost" writes'
}

## the control plane starts
ip link set lo up
ip address add 10.9.0.1/32 dev lo
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=k -addext subjectAltName=IP:127.0.0.1 -keyout k.key -out k.pem
openssl ec -in k.key -out accounts.key
echo trial,admin,1,system:masters > tokens
mkdir -p .kube; cat > .kube/config << END
apiVersion: v1
kind: Config
current-context: k
clusters: [{name: k, cluster: {server: "https://127.0.0.1:6443", certificate-authority: ../k.pem}}]
users: [{name: k, user: {token: trial}}]
contexts: [{name: k, context: {cluster: k, user: k}}]
END
daemon image/guest/usr/bin/etcd --unsafe-no-fsync
daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.9.0.1 --cert-dir . \
    --tls-cert-file k.pem --tls-private-key-file k.key --token-auth-file tokens --service-account-{,signing-}key-file=accounts.key \
    --service-account-issuer https://k --service-cluster-ip-range 10.96.0.0/24 --kubelet-preferred-address-types InternalIP
soon 120 kubectl get --raw /readyz
daemon kube-controller-manager --kubeconfig .kube/config --leader-elect=false --secure-port 0 --node-monitor-grace-period 5m --flex-volume-plugin-dir flex
daemon kube-scheduler --kubeconfig .kube/config --leader-elect=false --secure-port 0
soon 120 kubectl get serviceaccount default
kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
# Unlike hostPath, local volumes get the pod's fsGroup.
for n in {1..12}; do
    echo "---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: v$n}, spec: {capacity: {storage: 5Gi}, accessModes: [ReadWriteOnce],
  local: {path: /volumes/$n}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}}}"
done | kubectl create --validate=false -f -

## the unchanged manifests pass the restricted level
kubectl apply --dry-run=server --warnings-as-errors -f "$manifests"

## the images are in containerd
image=$(image_in "$manifests") last_image=$(image_in "$last_manifests")
inside "[ -d hearth ] || build_image
    docker tag hearth $image
    docker build -f /mnt/last/deploy/Containerfile -t $last_image --build-arg PROGRAMS=built /mnt/last
    docker import -c 'ENTRYPOINT [\"/bin/sleep\", \"1000000\"]' -c 'USER 65535' /opt/sh.tar pause:1
    docker save $image $last_image pause:1 | ctr -n k8s.io images import -
    systemctl stop docker.socket docker"

## the kubelet is ready
cat > config.toml << END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:1"
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
END
echo '{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
    "ipam": {"type": "host-local", "subnet": "10.244.0.0/24"}}]}' > pods.conflist
cat > kubelet.yaml << END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
tlsCertFile: k.pem
tlsPrivateKeyFile: k.key
clusterDNS: [10.9.0.1]
clusterDomain: cluster.local
localStorageCapacityIsolation: false
END
# Records are cached for 30 s, so that a restarted pod's name is stale for a while.
printf '%s\n' 'cluster.local {' 'bind 10.9.0.1' 'kubernetes {' 'kubeconfig /root/.kube/config k' 'ttl 30' '}' 'cache 30' '}' \
    '. {' 'bind 10.9.0.1' 'template ANY ANY {' 'rcode NXDOMAIN' '}' '}' > Corefile
inside date -s "@$(date +%s)" # Its clock lags, and the certificate is new.
cp "$SCRIPTS/relay.py" .
send config.toml pods.conflist kubelet.yaml Corefile k.pem k.key .kube/config relay.py
daemon "$PYTHON" relay.py relay 10.9.0.1:10250 127.0.0.1:6443
# shellcheck disable=SC2016 # for the guest's shell
inside 'iptables -P FORWARD ACCEPT; modprobe br_netfilter; mkdir -p /etc/cni/net.d /volumes/{1..12}/lost+found
    mv config.toml /etc/containerd; mv pods.conflist /etc/cni/net.d
    daemon() { systemd-run -qdu $1 -p Restart=always -E GOGC=400 "$@"; }
    daemon python3 relay.py /dev/vport*p2 127.0.0.1:6443 10.9.0.1:10250
    systemctl restart containerd
    daemon kubelet --kubeconfig .kube/config --config kubelet.yaml --node-ip 10.9.0.1 --housekeeping-interval 60s
    daemon kube-proxy --kubeconfig .kube/config --conntrack-max-per-core 0
    daemon coredns'
soon 900 says ' Ready' kubectl get nodes
kubectl get nodes -o 'jsonpath=version: Kubernetes {..nodeInfo.kubeletVersion}, {..containerRuntimeVersion}{"\n"}'

## three pods form a cluster
kubectl create secret generic hearth --from-literal=cluster-key="$(openssl rand -hex 32)"
deploy "$manifests"
kubectl rollout status statefulset hearth
kubectl exec hearth-1 -- nsctl cluster status
kubectl exec hearth-1 -- nsctl -n hearth register lab.lamp PYRO:lamp@bench:4002

## a snapshot, and its import through port-forward
kubectl exec hearth-1 -- nsctl snapshot save - > names.snap
nsctl snapshot status names.snap
kubectl port-forward hearth-1 9095:9090 &
trap 'kill $!' EXIT
client remove lab.lamp
soon 120 nsctl -n localhost -p 9095 import names.snap
lamp

## no write fails in a rolling update
roll kubectl rollout restart statefulset hearth

## a lost volume
kubectl delete pvc data-hearth-1 --wait=false
kubectl delete pod hearth-1
soon 600 says 'had another data' kubectl logs hearth-1
kubectl patch statefulset hearth -p '{"spec":{"updateStrategy":{"type":"OnDelete","rollingUpdate":null}}}'
says 'hearth-1' kubectl exec hearth-2 -- nsctl cluster status
kubectl exec hearth-2 -- nsctl --yes cluster remove 1
joining
kubectl delete pod hearth-1
healthy
lamp
kubectl patch statefulset hearth -p '{"spec":{"updateStrategy":{"type":"RollingUpdate"}}}'

## the founders restart with the settings for joining
kubectl rollout status statefulset hearth
healthy

## the whole registry returns to a snapshot
client register later PYRO:x@bench:1
kubectl scale statefulset hearth --replicas 0
kubectl delete pvc data-hearth-1 data-hearth-2 data-hearth-3
kubectl apply -f "$manifests"/restore.yaml
kubectl wait --for condition=Ready pod/hearth-restore --timeout 600s
kubectl attach -i hearth-restore < names.snap
kubectl delete pod hearth-restore
joining
healthy
lamp
not says later client list

## three pods of the last release form a cluster
kubectl delete -f hearth.yaml --ignore-not-found --cascade=foreground
kubectl delete pvc --all
deploy "$last_manifests"
kubectl rollout status statefulset hearth
client register lab.lamp PYRO:lamp@bench:4002
soon 300 kubectl exec hearth-1 -- nsctl cluster health

## no write fails in the upgrade, after which only the key administers
roll deploy "$manifests"
for pod in hearth-{1..3}; do
    [ "$(kubectl exec "$pod" -- hearthd --version)" = "$(hearthd --version)" ]
done
lamp
kubectl exec hearth-1 -- nsctl snapshot save - > names.snap
says 'denied: ' client snapshot save /root/names.snap
