#!/bin/sh
# Starts and restarts nothing: `muster init` or `muster join` starts the daemons, and a rolling upgrade decides when they restart.
set -e

# Ubuntu 24.04 lets only programs with a profile use user namespaces. A parser before AppArmor 4 refuses the profile, and would then
# fail at each boot. A file that the site wrote stays, and the parser skips a profile that is linked in /etc/apparmor.d/disable.
profile=/etc/apparmor.d/muster-container
if [ ! -e $profile ] || grep -q '^# Written by muster-container' $profile; then
  if text=$(/usr/bin/muster-container apparmor) && echo "$text" | apparmor_parser --skip-kernel-load --skip-cache >/dev/null 2>&1; then
    echo "$text" >$profile
    if aa-enabled --quiet 2>/dev/null; then
      apparmor_parser --replace $profile || echo "Muster's AppArmor profile was not loaded. 'muster doctor' tells whether containers work."
    fi
  fi
fi

[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true
if systemctl is-active --quiet muster-controller.service muster-agent.service; then
  echo "Muster's daemons keep running their previous version. 'muster cluster upgrade' shows which to restart next."
fi
