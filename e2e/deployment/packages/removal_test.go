//go:build integration

package packages

import (
	"os"
	"testing"
)

// The stand-in for systemctl reports a second process in the jobs' unit for the first BUSY polls.
// Like systemd, it counts only before a reload, and stops the unit only after one.
func TestRemovalStopsTheJobsUnitOnlyOnceItIsIdle(t *testing.T) {
	for busyPolls, want := range map[string]string{"10": "stopped muster-jobs.service", "1000": "may still be running"} {
		dir := t.TempDir()
		wantContains(t, shell(t, dir, `sed 's|/etc/apparmor.d|absent|; s|/run/systemd/system|.|' "$REPOSITORY/ops/deploy/files/postremove.sh" >postremove
printf '#!/bin/sh\n' >sleep
cat >systemctl <<'END'
#!/bin/sh
case $1 in
daemon-reload) touch reloaded ;;
show) echo >>polls; [ -e reloaded ] && echo '[not set]' || echo $((1 + ($(wc -l <polls) <= BUSY))) ;;
stop) [ -e reloaded ] && echo "stopped $2" ;;
esac
END
chmod +x sleep systemctl
sh postremove remove; test -e reloaded`, "BUSY="+busyPolls, "REPOSITORY="+repository(t), "PATH="+dir+":"+os.Getenv("PATH")), want)
	}
}
