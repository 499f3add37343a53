package sacctmgr

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
)

func TestLoadRestoresWhatDumpWrote(t *testing.T) {
	file := filepath.Join(t.TempDir(), "Site.cfg")
	original := newSite(t)
	mustRun(t, original, "dump base file="+file)

	empty, other := slurmtest.Recorded(t), newSite(t)
	mustRun(t, other, "add account extra")
	mustRun(t, other, "modify user ann set MaxSubmit=7")
	mustRun(t, empty, "load "+file)
	mustRun(t, other, "load file="+file+" clean")
	for _, loaded := range []*slurmtest.Cluster{empty, other} {
		if got, want := &loaded.Accounting.ListAccountsResponse, &original.Accounting.ListAccountsResponse; !proto.Equal(got, want) {
			t.Errorf("loaded\n%v\nwant\n%v", got, want)
		}
	}
	if got := mustRun(t, original, "load "+file); got != " Nothing new added.\n" {
		t.Errorf("loading it again: %s", got)
	}
}

func writeDump(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "site.cfg")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func TestLoadMergesADumpOfSlurm(t *testing.T) {
	c := newSite(t)
	mustRun(t, c, "load cluster=base "+writeDump(t, `# comment
Cluster - 'old':Fairshare=1:QOS='normal'
Parent - 'physics'
Account - 'optics':Description='optics':Fairshare=60:MaxWallDurationPerJob=90:QOS='+normal,-low'
Parent - 'optics'
User - 'eve':DefaultAccount='optics':Fairshare=1
`))
	const want = "physics||3||gold,low\nlasers||1||gold,low\nlasers|ann|1||gold,low\noptics||60|01:30:00|gold,normal\noptics|eve|1|01:30:00|gold,normal\n"
	if got := mustRun(t, c, "-nP show assoc account=physics withsub format=account,user,share,maxwall,qos"); got != want {
		t.Error(got)
	}
}

func TestAFaultyDumpChangesNothing(t *testing.T) {
	for text, want := range map[string]string{
		"":                                     "has no Cluster",
		"Account - 'a'\nnonsense":              "site.cfg:2: this is not",
		"Cluster - 'old'":                      "add cluster=base",
		"Parent - 'nosuch'":                    "must come first",
		"Account - 'a':GrpJobsAccrue=5":        "grpjobsaccrue is not supported",
		"User - 'ann':Coordinator='nosuch'":    "does not exist",
		"Account - 'a':Description='x' stray'": "not of the form",
	} {
		c := slurmtest.Recorded(t)
		got := c.Run(t, Run, "sacctmgr", "-i", "load", "clean", writeDump(t, text))
		if got.Code != 1 || !strings.Contains(got.Stderr, want) || len(c.Accounting.Changed) != 0 {
			t.Errorf("%q: %+v", text, got)
		}
	}
}
