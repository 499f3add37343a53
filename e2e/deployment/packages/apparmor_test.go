//go:build integration

package packages

import (
	"os"
	"testing"
)

// The scripts run with their paths moved into a directory, and with programs that stand in for AppArmor's.
func TestTheProfileIsInstalledOnlyWhereTheParserAcceptsIt(t *testing.T) {
	dir := t.TempDir()
	run := func(script string) string {
		t.Helper()
		return shell(t, dir, script, "REPOSITORY="+repository(t), "PATH="+dir+":"+os.Getenv("PATH"))
	}
	run(`mkdir profiles
for name in postinstall postremove; do
  sed "s|/etc/apparmor.d|profiles|; s|/usr/bin/|$REPOSITORY/bin/|; s|/run/systemd|absent|" "$REPOSITORY/ops/deploy/files/$name.sh" >$name
done
printf '#!/bin/sh\n' >aa-enabled
printf '#!/bin/sh\n[ -e version4 ] && echo "$@" >>calls\n' >apparmor_parser
chmod +x aa-enabled apparmor_parser`)

	run("sh postinstall configure; test ! -e profiles/muster-container")
	wantContains(t, run("touch version4; sh postinstall configure; sh postremove upgrade; cat profiles/muster-container calls"),
		`/bin/muster-container" flags=(unconfined)`, "userns,", "--replace profiles/muster-container")
	run("sh postremove remove; test ! -e profiles/muster-container")
	wantContains(t, run("echo of the site >profiles/muster-container; sh postinstall configure; sh postremove remove; cat profiles/*"), "of the site")
}
