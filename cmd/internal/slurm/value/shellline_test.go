package value

import "testing"

func TestWordsAreQuotedForTheShellOnlyWhereNeeded(t *testing.T) {
	for text, want := range map[string]string{"/a/b-c_d.e": "/a/b-c_d.e", "": "''", "a b": "'a b'", "it's": `'it'\''s'`, "$(x)": "'$(x)'", "a;b": "'a;b'"} {
		if got := ShellLine(text); got != want {
			t.Errorf("%q: %s, expected %s", text, got, want)
		}
	}
}
