package checkpoints

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hpc/muster/cmd/muster/internal/describe"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

func TestTheNoticeIsReadAsTheAgentWritesIt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "notice")
	if n, err := readNotice(path); n != nil || err != nil {
		t.Errorf("without a file: %v, %v", n, err)
	}
	text := `{"cause":"drain","sentence":"node n1 is drained: new fans","time":"2026-12-24T18:00:00Z","end":"2026-12-24T18:10:00.5Z"}`
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	n, err := readNotice(path)
	if err != nil || n.Cause != apiv1.NoticeCause_NOTICE_CAUSE_DRAIN {
		t.Fatalf("%v, %v", n, err)
	}
	now := time.Date(2026, 12, 24, 18, 9, 0, 0, time.UTC)
	if got := describe.Notice(7, n, now); got != "Job 7 will be stopped in 60 s: node n1 is drained: new fans" {
		t.Errorf("it says %q", got)
	}
	if err := os.WriteFile(path, []byte("torn"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := readNotice(path); err == nil || !strings.Contains(err.Error(), "is not a valid notice") {
		t.Errorf("a damaged file gives %v", err)
	}
}
