self-hosted-runner:
  # A runner of GitHub that is newer than actionlint's own list.
  labels: [ubuntu-26.04]
