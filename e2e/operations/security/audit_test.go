package security

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
)

func TestTheAuditPage(t *testing.T) {
	site := startSite(t, "--no-jobs", "n1")
	site.RunPage("docs/operator/audit.md", "Read the log")

	c1 := site.Host("c1")
	c1.Must("muster backup create " + site.Shared + "/manual.backup")
	log := c1.Must("muster audit")
	for _, action := range []string{"change_join_token", "register_host", "change_backups", "create_backup"} {
		if !strings.Contains(log, action) {
			t.Errorf("the log has no %s:\n%s", action, log)
		}
	}
}

func TestRemovingTheLeaderIsAudited(t *testing.T) {
	c := cluster.Up(t, "--controllers", "3", "--nodes", "1")
	leader := c.Leader()
	c.Must(c.Dir, "muster", "cluster", "members", "remove", leader)
	log := c.Must(c.Dir, "muster", "audit", "--action", "change_member")
	if len(regexp.MustCompile(`done +remove=`).FindAllString(log, -1)) != 1 || strings.Contains(log, "refused") {
		t.Errorf("the log shows\n%s", log)
	}
}
