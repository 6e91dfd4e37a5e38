#!/bin/sh
# Applies the manifests of this directory in the order of the hooks in jobs.yaml.
set -e
manifests=$(dirname "$0")
if ! grep -q '^[^#]*jobs\.yaml' "$manifests/kustomization.yaml"; then
    echo "Add jobs.yaml to the resources in $manifests/kustomization.yaml." >&2
    exit 1
fi

# Prints the new lines of a Job's log every 10 s, for at most 30 minutes. Fails unless the Job succeeds.
# `kubectl wait` cannot wait for one of two conditions, so wait for any, and then require success.
wait_for() {
    printed=
    for _ in $(seq 180); do
        has_ended=true
        kubectl wait "job/$1" --for='jsonpath={.status.conditions[0].status}=True' --timeout=10s \
            >/dev/null 2>&1 || has_ended=false
        log="$(kubectl logs "job/$1" 2>&1 || true)
"
        printf '%s' "${log#"$printed"}"
        printed=$log
        if $has_ended; then break; fi
    done
    test "$(kubectl get "job/$1" --output='jsonpath={.status.conditions[0].type}')" != FailureTarget
    kubectl wait "job/$1" --for=condition=Complete
}

# The server refuses changes of a Job, so the former Jobs are deleted before the validation.
kubectl delete jobs machine-begin machine-wait --ignore-not-found --cascade=foreground
kubectl apply --kustomize "$manifests" --dry-run=server >/dev/null
kubectl apply --kustomize "$manifests" --selector raftyard/step=begin
wait_for machine-begin
# Commands may be waiting now. If only a part is applied, machine-wait aborts the switch.
is_applied=true
kubectl apply --kustomize "$manifests" || is_applied=false
wait_for machine-wait
$is_applied
kubectl rollout status statefulset/machine --timeout=30m
