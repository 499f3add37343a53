package architecture

import (
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// textField matches the Go name of a field that holds message text.
const textField = `\.\w*(Message|Sentence)\b(\(\))?`

var (
	textComparison = regexp.MustCompile(textField + ` [!=]= | [!=]= [\w.()]+` + textField + `|switch [\w.()]+` + textField +
		`|(strings\.(Contains|HasPrefix|HasSuffix|Index|EqualFold)|MatchString)\([\w.()]+` + textField)
	// noComparison matches a test for absence, and the method of protoreflect.
	noComparison = regexp.MustCompile(` [!=]= (""|nil)|\.Message\(\)`)
)

// allowedTextComparisons give the same result on all replicas, or decide only text.
var allowedTextComparisons = []string{
	"job.Status.Sentence == r.Sentence", // It counts only in the replay of levels 1 to 7.
	"c.SkipMessage == keptFailing",      // That text is also a code, and is never reworded.
}

// The digest ignores message text, so a replica of another release may store other words. The random walks of
// TestReplicasAgreeWhateverTheirWording do not reach every decision.
func TestTheStateMachineComparesNoMessageText(t *testing.T) {
	sources := os.DirFS("../../fsm")
	err := fs.WalkDir(sources, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(sources, path)
		for i, line := range strings.Split(string(source), "\n") {
			isAllowed := slices.ContainsFunc(allowedTextComparisons, func(code string) bool { return strings.Contains(line, code) })
			if !isAllowed && textComparison.MatchString(noComparison.ReplaceAllString(line, "")) {
				t.Errorf("fsm/%s:%d decides by message text; store a code instead: %s", path, i+1, strings.TrimSpace(line))
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
