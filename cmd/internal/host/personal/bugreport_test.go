package personal

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestABugReportHasTheLogsAndNoPlantedSecret(t *testing.T) {
	dir := runDir(t.TempDir())
	logs := dir.path("logs", "7-20270101T000000")
	t.Setenv("PATH", "")
	t.Setenv("DATASET", `PLANTED "quoted"`)
	t.Setenv("DB_PASSWORD", "PLANTED")
	t.Setenv("LEVEL", "INFO")
	const script = "--export=ALL,a=SOWN-in-option\nexport b='SOWN in script'"
	err := errors.Join(os.MkdirAll(logs, 0o700), dir.ensureCA(), beginTranscript(logs, script))
	defer transcript.Swap(nil).Close()
	t.Setenv("DATASET", "") // The report is made in another shell.
	t.Setenv("DB_PASSWORD", "")
	log := strings.Join([]string{
		`level=INFO err="open PLANTED \"quoted\": denied" PLANTED SOWN-in-option, SOWN in script`,
		`muster1.node.SOWN eyJa.SOWN.b Bearer SOWN https://me:SOWN@host/?sig=SOWN OTHER=SOWN MORE='a SOWN' muster_SOWN` + strings.Repeat("x", 39),
		"-----BEGIN EC PRIVATE KEY-----\nSOWN\n-----END EC PRIVATE KEY-----\nthe last line",
	}, "\n")
	for name, text := range map[string]string{
		"c1.log": log, "n1.agent.log": "of the agent\n" + log, checksFile: "of the checks",
		"plan.json": "SOWN", tokenFile: "SOWN", "configuration.json": "SOWN", "../../job-1.out": "SOWN", "../../lock": "",
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(logs, name), []byte(text), 0o600))
	}
	var archive bytes.Buffer
	if err = errors.Join(err, os.Symlink(tokenFile, logs+"/link.log"), WriteBugReport(t.Context(), &archive, string(dir))); err != nil {
		t.Fatal(err)
	}
	unpacked, err := gzip.NewReader(&archive)
	if err != nil {
		t.Fatal(err)
	}
	content, _ := io.ReadAll(unpacked)
	for text, isWanted := range map[string]bool{
		"PLANTED": false, "SOWN": false, "PRIVATE KEY": false,
		`level=INFO err="open ${DATASET}: denied"`: true, "the last line": true, "of the agent": true, "of the checks": true, "on Linux": true,
	} {
		if bytes.Contains(content, []byte(text)) != isWanted {
			t.Errorf("%q is wanted: %v, in:\n%s", text, isWanted, bytes.ReplaceAll(content, []byte{0}, nil))
		}
	}
}
