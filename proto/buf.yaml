version: v2
modules:
  - path: .
    name: buf.build/majorityd/majorityd
lint:
  use:
    - STANDARD
    - COMMENTS
  # Files from Google, with their own style.
  ignore:
    - google
breaking:
  use:
    - FILE
