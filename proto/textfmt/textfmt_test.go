package textfmt

import "testing"

func TestATruncatedTextIsValidAndWithinItsLimit(t *testing.T) {
	for _, c := range []struct{ text, ellipsis, want string }{
		{"abcdef", "...", "abcdef"},
		{"abcdefg", "...", "abc..."},
		{"abcdefg", "", "abcdef"},
		{"éééé", "…", "é…"},
		{"a\xffb", "...", "ab"},
	} {
		if got := Truncate(c.text, 6, c.ellipsis); got != c.want {
			t.Errorf("%q becomes %q, want %q", c.text, got, c.want)
		}
	}
}
