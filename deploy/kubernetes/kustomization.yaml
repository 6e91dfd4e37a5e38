# kubectl apply --kustomize deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [services.yaml, statefulset.yaml, policies.yaml]
images:
  # Set the name and tag under which you have pushed the image.
  - name: raftyard
    newName: localhost/raftyard
    newTag: local
