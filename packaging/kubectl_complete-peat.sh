#!/usr/bin/env bash
# Runs the plugin under the name by which it completes commands. Not a link, because krew refuses archives with links.
exec -a kubectl_complete-peat kubectl-peat "$@"
