package firsterror

import (
	"os/exec"
	"strings"
	"testing"
)

func TestWhatAShellEchoesIsNoError(t *testing.T) {
	const comment = "# after CUDA error: uncorrectable ECC error encountered, don't retry"
	for name, c := range map[string]struct{ shell, script string }{
		"a comment":          {"bash", `: "` + "\n  " + comment + "\n" + `"`},
		"a comment in dash":  {"sh", `: "` + "\n" + comment + "\n" + `"`},
		"a command":          {"bash", `: "cd /w` + "\n" + `grep 'GPU is lost' log && echo error: bad node` + "\n" + `train" --fast`},
		"its last line":      {"bash", `x="first` + "\n" + `echo No space left on device"`},
		"a traceback":        {"bash", `: '` + uncaught(ecc) + `'`},
		"a nested command":   {"bash", `x=$(y=$(: GPU is lost))`},
		"an own mark":        {"bash", `PS4='+$LINENO: '; : GPU is lost`},
		"an open apostrophe": {"sh", `: "'tis"`},
	} {
		t.Run(name, func(t *testing.T) {
			trace, err := exec.Command(c.shell, "-xc", c.script).CombinedOutput()
			if err != nil {
				t.Fatalf("%v: %s", err, trace)
			}
			if got := find(t, failedFile(t, string(trace))).Error; got != nil {
				t.Errorf("%v was found in:\n%s", got, trace)
			}
			got := find(t, failedFile(t, string(trace)+uncaught("ValueError: can't train\n")+"+ exit 1\n")).Error
			if !strings.HasPrefix(got.GetText(), "ValueError") {
				t.Errorf("the real error is hidden by %v after:\n%s", got, trace)
			}
		})
	}
}

func TestAnErrorInASharedLogProvesNoFailureAndNamesNoNode(t *testing.T) {
	file := failedFile(t, uncaught(ecc))
	file.IsShared = true
	if got := find(t, file).Error; got == nil || got.NodeCount != 0 {
		t.Errorf("a failed step has the error %v", got)
	}
	file.HasFailed, file.FailedFirst = false, false
	if got := new(Finder).Find(t.Context(), Step{Files: []File{file}, HasSucceeded: true}).Error; got != nil {
		t.Errorf("a step that has succeeded has the error %v", got)
	}
}
