# The programs of a kind cluster that needs no image registry. Sourced by build.sh, whose names it uses.
# Kubernetes, kind and Helm come from conda-forge where the machine has micromamba, and are compiled otherwise.

kubernetes_programs=(kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet kubeadm kubectl)
downloadable_packages=("${kubernetes_programs[@]/#/k8s.io/kubernetes/cmd/}" sigs.k8s.io/kind)
# conda-forge's etcd 3.4 and CoreDNS 1.8 reject the flags and the Corefile that kubeadm writes.
compiled_packages=(go.etcd.io/etcd/server/v3 github.com/rancher/local-path-provisioner ./coredns ./policies)

# The directory of a module's source. Outside any module, so that its own go.mod decides nothing here.
module() { (cd / && GOFLAGS=-mod=mod retry go mod download -json "$1" | jq -r 'select(.Dir) | .Dir'); }

# One module for all programs but Helm, so that the libraries of Kubernetes are compiled once. Each library has the version that Kubernetes names.
go_mod() {
  local theirs
  theirs=$(cd / && retry go list -m -f '{{.GoMod}}' "k8s.io/kubernetes@v$KUBERNETES")

  echo "module kind.local"
  echo "go $(go_version)"
  printf 'require %s v%s\n' k8s.io/kubernetes "$KUBERNETES" sigs.k8s.io/kind "$KIND" go.etcd.io/etcd/server/v3 "$ETCD" \
    github.com/coredns/coredns "$COREDNS" github.com/rancher/local-path-provisioner "$LOCAL_PATH" sigs.k8s.io/kube-network-policies "$POLICIES"
  # Its staging modules stand at v0.0.0 there; the published ones are v0.<minor>.<patch>.
  awk -v staging="v0.${KUBERNETES#1.}" -v etcd="v$ETCD" '/^\t/ && $2 ~ /^v/ {
    print "replace", $1, "=>", $1, ($2 == "v0.0.0" ? staging : $1 ~ /^go.etcd.io.etcd/ ? etcd : $2) }' "$theirs"
}

compile_programs() { # GO_ARGUMENT...: packages, after any options of go build
  local stamp=k8s.io/component-base/version
  rm -rf "${cache:?}/go" && mkdir "$cache/go" && cd "$cache/go"
  cp -r "$here"/{coredns,policies} .
  go_mod >go.mod
  quiet go list -mod=mod -deps "$@" # downloads them

  # The compiler spends a third of its time on its garbage and on tables for debuggers.
  GOGC=off GOMEMLIMIT=1GiB go build -gcflags=all=-dwarf=false -o "$bin/" -ldflags "-s -w -X $stamp.gitVersion=v$KUBERNETES -X $stamp.gitMajor=1 \
    -X $stamp.gitMinor=$(cut -d. -f2 <<<"$KUBERNETES") -X $stamp.gitTreeState=clean" "$@"
  mv "$bin/server" "$bin/etcd"
}

compile_helm() { # outside that module, because Helm needs the libraries of a newer Kubernetes
  (cd / && GOBIN=$bin quiet go install -gcflags=all=-dwarf=false -ldflags "-s -w" "helm.sh/helm/v4/cmd/helm@v$HELM")
}

download_programs() {
  local prefix=$cache/conda program
  [ "${OTTLA_KIND:-}" != build ] && command -v micromamba >/dev/null || return

  log "downloading Kubernetes $PREBUILT_KUBERNETES, kind and Helm from conda-forge"
  rm -rf "$prefix"
  quiet micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge \
    kubernetes-{server,node,client}"=$PREBUILT_KUBERNETES" "kubernetes-kind=$PREBUILT_KIND" "kubernetes-helm=$PREBUILT_HELM" || return

  for program in "${kubernetes_programs[@]}" kind helm; do
    install "$prefix/bin/$program" "$bin/" || return
  done
  rm -rf "$prefix"
}

has_programs() { [ "$(cat "$bin/.from" 2>/dev/null)" = "$1" ]; } # DIGEST

kubernetes_version() { cat "$bin/.version"; }

get_programs() {
  local digest
  digest=$(cat "$here"/{versions.env,programs.sh,coredns/*,policies/*} | sha256sum)
  ! has_programs "$digest" || return 0
  rm -f "$bin/.from" "$bin"/*

  if download_programs; then
    log "compiling etcd, CoreDNS, a volume provisioner and a network policy agent"
    # Most of their code is the Kubernetes client, which does little here and compiles faster without optimization.
    compile_programs '-gcflags=k8s.io/...=-N -l -dwarf=false' "${compiled_packages[@]}"
    echo "$PREBUILT_KUBERNETES" >"$bin/.version"
  else
    log "compiling Kubernetes $KUBERNETES, etcd, CoreDNS, kind and Helm. Most of this is a download where micromamba reaches conda-forge."
    compile_programs "${downloadable_packages[@]}" "${compiled_packages[@]}"
    compile_helm
    echo "$KUBERNETES" >"$bin/.version"
  fi
  echo "$digest" >"$bin/.from"
}
