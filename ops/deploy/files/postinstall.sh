#!/bin/sh
# Starts and restarts nothing: `muster init` or `muster join` starts the daemons, and a rolling upgrade decides when they restart.
set -e
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true
if systemctl is-active --quiet muster-controller.service muster-agent.service; then
  echo "Muster's daemons keep running their previous version. 'muster cluster upgrade' shows which to restart next."
fi
