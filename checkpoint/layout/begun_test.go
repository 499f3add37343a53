package layout

import (
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

func TestASaveThatHasNoDataYetIsPartial(t *testing.T) {
	submitted := time.Unix(1e9, 0)
	files := fstest.MapFS{}
	for _, name := range strings.Fields("checkpoint-1/config.json checkpoint-1/.tmpA checkpoint-2/model.pkl step_1/model.pt samples/epoch_1/a.png") {
		files[name] = &fstest.MapFile{Data: []byte("x")}
	}
	for _, name := range strings.Fields("checkpoint-1 checkpoint-2 checkpoint-3 step_2 samples/epoch_2") {
		files[name] = &fstest.MapFile{Mode: fs.ModeDir, ModTime: submitted.Add(time.Hour)}
	}
	var begun []string
	for _, f := range Judge(files, Options{Root: "/out", Since: submitted}) {
		if f.Verdict == partial {
			begun = append(begun, f.Path)
		}
	}
	if got := strings.Join(begun, " "); got != "checkpoint-1 checkpoint-3 step_2" {
		t.Errorf("partial are %s", got)
	}
}
