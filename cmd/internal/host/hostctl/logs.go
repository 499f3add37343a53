package hostctl

import (
	"fmt"
	"os"
	"strings"

	"github.com/muster-hpc/muster/ops/host/subprocess"
)

const (
	// recentLines of a log fit on a screen beside the error; recentBytes hold that many long ones.
	recentLines = 8
	recentBytes = 16 << 10
	// rotateBytes is the size above which a start moves the log to NAME.1.
	rotateBytes = 64 << 20
	// startMark separates the runs of a daemon in its log.
	startMark = "--- starting ---\n"
)

// openLog opens a log for appending, which lets logrotate use copytruncate.
func openLog(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && info.Size() > rotateBytes {
		_ = os.Rename(path, path+".1") // a long log is no reason not to start
	}
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o640)
	if err != nil {
		return nil, fmt.Errorf("open the log: %w", err)
	}
	_, _ = file.WriteString(startMark) // nor is a full disk
	return file, nil
}

// readLogTail returns the last lines of the latest run; empty if the log cannot be read.
func readLogTail(path string) string {
	runs := strings.Split(subprocess.ReadFileTail(path, recentBytes), startMark)
	return indentLastLines(runs[len(runs)-1])
}

func indentLastLines(text string) string {
	if text = strings.TrimSpace(text); text == "" {
		return ""
	}
	lines := strings.Split(text, "\n")
	return "  " + strings.Join(lines[max(0, len(lines)-recentLines):], "\n  ")
}
