# `kubectl apply -k` applies these files. raftnet/docs/operating/containers.md has the steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [nodes.yaml, web.yaml, worker.yaml, backup.yaml]
images:
  - name: raftnet
    newName: registry.example.com/raftnet       # the image that you have pushed
    newTag: "1"
