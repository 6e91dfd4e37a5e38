#!/bin/sh
# Applies the manifests of this directory in the order of the hooks in jobs.yaml.
set -e
manifests=$(dirname "$0")

# `kubectl wait` cannot wait for one of two conditions, so wait for any, and then require success.
wait_for() {
    kubectl wait "job/$1" --for='jsonpath={.status.conditions[0].status}=True' --timeout=30m >/dev/null
    kubectl logs "job/$1" || true
    test "$(kubectl get "job/$1" --output='jsonpath={.status.conditions[0].type}')" != FailureTarget
    kubectl wait "job/$1" --for=condition=Complete
}

kubectl delete jobs machine-begin machine-wait --ignore-not-found --cascade=foreground
kubectl apply --kustomize "$manifests" --selector raftyard/step=begin
wait_for machine-begin
kubectl apply --kustomize "$manifests"
wait_for machine-wait
kubectl rollout status statefulset/machine --timeout=30m
