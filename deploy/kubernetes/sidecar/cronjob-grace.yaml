# Generated from deploy/helm/majorityd.
# This test fails if the pod has a period of its own. Add 610 s to that, and leave out this patch.
- op: test
  path: /spec/jobTemplate/spec/template/spec/terminationGracePeriodSeconds
  value: null
- op: add
  path: /spec/jobTemplate/spec/template/spec/terminationGracePeriodSeconds
  value: 660
