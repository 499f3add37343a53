package release

import "testing"

func TestATreeIsUpgradedFromTheReleaseBeforeItsVersion(t *testing.T) {
	const before = "# a comment\nscale-1 a 9\n0.10.0 b 10\n"
	const after = before + "0.11.0 c 11\n"
	for _, c := range []struct{ list, current, want string }{
		{before, "0.11.0-dev", "0.10.0"},
		{before, "0.11.0", "0.10.0"},
		{after, "0.11.0-dev", "0.10.0"},
		{after, "0.11.0", "0.10.0"},
		{after, "0.11.1-dev", "0.11.0"},
		{after + "0.11.1 d 11\n", "0.11.1", "0.11.0"},
	} {
		earlier := parseEarlier(t, c.list, c.current)
		if got := earlier[len(earlier)-1].Name; got != c.want {
			t.Errorf("%s follows %s, want %s, in:\n%s", c.current, got, c.want, c.list)
		}
	}
}
