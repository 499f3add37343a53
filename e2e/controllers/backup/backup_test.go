package backup

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/e2e/harness/cluster"
	"github.com/muster-hpc/muster/ops/backup"
	"github.com/muster-hpc/muster/ops/backup/s3test"
)

// patience bounds every wait; it is far above what a loaded machine needs.
const patience = time.Minute

// lab is a cluster of three controllers with a recovery key in the file "key".
type lab struct {
	*cluster.Cluster
	t   *testing.T
	key *backup.RecoveryKey
}

func newLab(t *testing.T) *lab {
	l := &lab{Cluster: cluster.Up(t, "--nodes", "1"), t: t}
	l.refuse("muster backup key create", "backup create early.mbak")
	text := l.muster("backup key create")
	l.write("key", []byte(text))
	var err error
	if l.key, err = backup.ParseRecoveryKey(text); err != nil {
		t.Fatal(err)
	}
	return l
}

func (l *lab) muster(line string) string {
	l.t.Helper()
	return l.Must(l.Dir, "muster", strings.Fields(line)...)
}

func (l *lab) refuse(cause, line string) {
	l.t.Helper()
	if out := l.Run(l.Dir, "muster", strings.Fields(line)...); out.Code == 0 || !strings.Contains(out.Stderr, cause) {
		l.t.Errorf("muster %s: exit %d, want a refusal with %q:\n%s%s", line, out.Code, cause, out.Stdout, out.Stderr)
	}
}

func (l *lab) write(name string, data []byte) {
	if err := os.WriteFile(filepath.Join(l.Dir, name), data, 0o600); err != nil {
		l.t.Fatal(err)
	}
}

type listed struct {
	Location string
	backup.Header
}

func (l *lab) list(location string) (archives []listed) {
	l.t.Helper()
	if err := json.Unmarshal([]byte(l.muster("backup list --json "+location)), &archives); err != nil {
		l.t.Fatal(err)
	}
	return archives
}

func (l *lab) awaitAlarm(text string, isRaised bool) {
	l.t.Helper()
	l.Eventually(patience, "the alarm "+text, func() bool { return strings.Contains(l.muster("cluster status"), text) == isRaised })
}

// expectNowhere searches the controllers' logs and data.
func (l *lab) expectNowhere(secret string) {
	l.t.Helper()
	err := filepath.WalkDir(l.Dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || entry.Name() == "key" || entry.Name() == "ballast" {
			return nil // files come and go in a running cluster
		}
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(secret)) {
			l.t.Errorf("%s holds a secret", path)
		}
		return nil
	})
	if err != nil {
		l.t.Fatal(err)
	}
}

func TestManualBackupHoldsTheStateAndBadInputIsRefused(t *testing.T) {
	l := newLab(t)
	l.Must(l.Dir, "sbatch", "--hold", "--wrap", "echo the-script", "--export=TOKEN=the-environment")
	l.muster("backup create b.mbak")
	archive, err := os.ReadFile(filepath.Join(l.Dir, "b.mbak"))
	if err != nil {
		t.Fatal(err)
	}
	contents, err := backup.Load(bytes.NewReader(archive), l.key, backup.LoadOptions{})
	if err != nil {
		t.Fatal(err)
	}
	view := contents.Machine.Publish()
	spec := view.Job(1).GetSpec()
	script, environment := view.Blob(spec.GetScriptBlob()).GetData(), view.Blob(spec.GetEnvironmentBlob()).GetData()
	if !bytes.Contains(script, []byte("the-script")) || !bytes.Contains(environment, []byte("the-environment")) {
		t.Errorf("the backup has script %q and environment %q", script, environment)
	}
	if len(contents.Manifest.Members) != 3 || len(contents.CA.CertificatePEM) == 0 {
		t.Errorf("the backup has members %v and CA %q", contents.Manifest.Members, contents.CA.CertificatePEM)
	}
	for _, way := range []cluster.Command{
		{Args: []string{"--key-file", "-"}, Stdin: l.key.Secret()},
		{Env: []string{"MUSTER_RECOVERY_KEY=" + l.key.Secret()}},
	} {
		way.Name, way.Dir = "muster", l.Dir
		way.Args = append([]string{"backup", "verify", "b.mbak"}, way.Args...)
		if out := l.RunWith(way); !strings.Contains(out.Stdout, "the state loads") {
			t.Errorf("%v: %s%s", way.Args, out.Stdout, out.Stderr)
		}
	}

	l.write("short.mbak", archive[:len(archive)/2])
	archive[len(archive)-200] ^= 1
	l.write("flipped.mbak", archive)
	l.write("other", []byte(l.muster("backup key generate")))
	for line, cause := range map[string]string{
		"backup verify short.mbak":                          "truncated",
		"backup verify flipped.mbak":                        "damaged",
		"backup verify key":                                 "not a Muster backup",
		"backup verify missing.mbak":                        "no such file",
		"backup verify b.mbak --key-file other":             "another recovery key",
		"backup verify b.mbak --cluster-id 1234":            "another cluster",
		"backup verify b.mbak --key-file AGE-SECRET-KEY-1Q": "not the key",
		"backup create key":                                 "exists and is not a backup",
		"backup key create":                                 "add --replace",
		"backup key set --key-file other":                   "add --replace",
		"backup schedule --interval 6":                      "with a unit",
		"backup schedule --keep 0":                          "between 1 and 1000",
		"backup schedule --destination relative":            "absolute directory",
	} {
		l.refuse(cause, line)
	}
	if got := l.muster("backup key"); got != l.key.Recipient() {
		t.Errorf("after refused replacements the key is %s", got)
	}

	l.muster("backup key set --key-file other --replace")
	l.muster("backup create new.mbak")
	l.muster("backup verify new.mbak --key-file other")
	l.muster("backup verify b.mbak --key-file key")
	l.expectNowhere(l.key.Secret())
}

func TestEveryControllerKeepsBackupsAndFailuresRaiseAlarms(t *testing.T) {
	l := newLab(t)
	l.Eventually(patience, "a first backup on every controller", func() bool {
		return strings.Count(l.muster("backup schedule"), "-scheduled.mbak") == 4 // and the last of all
	})

	l.write("in-the-way", nil)
	dir := filepath.Join(l.Dir, "in-the-way", "backups")
	l.refuse("backups fail", "backup schedule --interval 1s --keep 2 --keep-days 0 --destination "+dir)
	l.awaitAlarm("scheduled backups on controller c2 are failing", true)
	if err := os.Remove(filepath.Dir(dir)); err != nil {
		t.Fatal(err)
	}
	l.awaitAlarm("scheduled backups", false)

	l.muster("backup create " + dir)
	first := l.list(dir)
	l.Eventually(patience, "two new backups of each controller, and the manual one", func() bool {
		now := l.list(dir)
		survivors := slices.DeleteFunc(slices.Clone(now), func(archive listed) bool { return !slices.Contains(first, archive) })
		return len(now) == 7 && len(survivors) == 1 && !survivors[0].Scheduled
	})
	if status := l.muster("backup schedule --off"); strings.Contains(status, "On c1") {
		t.Errorf("backups are still scheduled:\n%s", status)
	}
}

func TestLeadersShareOneSeriesInS3(t *testing.T) {
	server := s3test.Start(t)
	l := newLab(t)
	s3 := " --s3-endpoint " + server.Endpoint + " --s3-credentials-file " + server.CredentialsFile
	l.refuse("backups fail", "backup schedule --destination s3://missing/lab"+s3)
	l.awaitAlarm("the bucket missing does not exist", true)
	l.muster("backup schedule --destination " + server.URL("lab") + s3)
	l.awaitAlarm("scheduled backups", false)

	old := l.Leader()
	l.Dev("kill", old)
	l.Eventually(patience, "another leader", func() bool { return l.Leader() != old })
	l.muster("backup schedule --keep 5") // returns when the new leader has visited the bucket
	if archives := l.list(""); len(archives) != 1 || archives[0].Controller != old {
		t.Fatalf("within one interval the bucket got %v", archives)
	}
	l.muster("backup schedule --interval 1s")
	l.Eventually(patience, "a backup by the new leader", func() bool {
		archives := l.list("")
		return archives[len(archives)-1].Controller != old
	})
	l.muster("backup verify --key-file key " + server.URL("lab") + s3)
	l.expectNowhere(server.SecretKey)
}
