"""Kubernetes, for tests/deploy/try-kubernetes.

client    kubectl and Helm, for one namespace of one cluster
images    stand-in images, made of this machine's programs
node      a cluster of one node, apart from the rest of the machine
trial     what the parts of the trial share: namespaces, pods, steps and their gaps
verify    `majorityd verify` in a pod

The parts of the trial are `chart`, `options`, `strict` and `upgrade`.
"""
