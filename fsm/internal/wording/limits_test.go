package wording

import "testing"

func TestAMessageOfSeveralChecksNamesTheOneThatFailed(t *testing.T) {
	for frozen, want := range map[string]string{
		"has 128 requests of devices and 0 names of ranks' nodes; at most 64 and 200 are possible":  "--gres has 128 entries; the limit is 64",
		"has 64 requests of devices and 201 names of ranks' nodes; at most 64 and 200 are possible": "--nodelist names the nodes of 201 tasks; the limit is 200",
		"has 0 requests of devices and 0 names of ranks' nodes; at most 64 and 200 are possible":    "--relative is above the limit of 200",
		"asks for 30 tasks on 30 nodes; at most 100 tasks on 20 nodes are possible":                 "asks for 30 nodes; the limit is 20",
		"1 arguments with 99 bytes are added at a resume; at most 64 with 50 are possible":          "the resume arguments have 99 bytes; the limit is 50",
		"1 accounts, 1 users, 9 qualities of service are too many; at most 5, 6, 7 are possible":    "there would be 9 QOS; the limit is 7",
	} {
		if got := Standard(frozen); got != want {
			t.Errorf("%q became %q, want %q", frozen, got, want)
		}
	}
}
