package accountdoc

import (
	"encoding/json"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

const site = `
accounts {name: "optics" parent: "physics" limits {jobs: 9 gpus: 16 cpu_minutes: 600}
  users {user: "ann" shares: 3 limits {submitted: 5 cpus: 0}}}
accounts {name: "physics" qos: "high" default_qos: "high" coordinators: "bob" user_limits {jobs: 2 submitted: 4 job_time_s: 3600}}
accounts {name: "root"}
users {name: "ann" default_account: "optics"}
users {name: "bob" admin_level: ADMIN_LEVEL_OPERATOR}
qos {name: "high" deny_on_limit: true usage_factor: 1500 preempt_mode: "requeue" limits {jobs: 1 submitted: 2 job_nodes: 8}
  user_limits {jobs: 3 submitted: 4} account_limits {jobs: 5 submitted: 6 memory_mb: 1024}}`

func TestRecordsHaveSlurmsMembers(t *testing.T) {
	stored := &apiv1.ListAccountsResponse{}
	if err := prototext.Unmarshal([]byte(site), stored); err != nil {
		t.Fatal(err)
	}
	tree := NewTree("lab", stored)
	number := func(n string) string { return `{"set":true,"infinite":false,"number":` + n + `}` }
	const infinite = `{"set":false,"infinite":true,"number":0}`
	high, optics := tree.Qos(Selection{"HIGH"})[0], tree.Associations(Selection{"optics"}, nil)[0]
	ann, users := tree.Associations(nil, Selection{"ann"})[0], tree.Users(nil)
	for _, c := range []struct {
		record     object
		path, want string
	}{
		{tree.Qos(nil)[0], "name", `"normal"`},
		{high, "flags", `["DENY_LIMIT"]`},
		{high, "usage_factor", number("1.5")},
		{high, "preempt.mode", `["REQUEUE"]`},
		{high, "limits.max.active_jobs.count", number("1")},
		{high, "limits.max.jobs.count", number("2")},
		{high, "limits.max.jobs.active_jobs.per", `{"account":` + number("5") + `,"user":` + number("3") + `}`},
		{high, "limits.max.jobs.per", `{"account":` + number("6") + `,"user":` + number("4") + `}`},
		{high, "limits.max.tres.per.job", `[{"type":"node","name":"","id":4,"count":8}]`},
		{high, "limits.max.tres.per.account", `[{"type":"mem","name":"","id":2,"count":1024}]`},
		{high, "limits.max.tres.total", `[]`},
		{high, "limits.max.tres.minutes.total", `[]`},
		{high, "limits.max.wall_clock.per.job", infinite},
		{optics, "parent_account", `"physics"`},
		{optics, "is_default", `false`},
		{optics, "max.jobs.per.count", number("9")},
		{optics, "max.tres.total", `[{"type":"gres","name":"gpu","id":1001,"count":16}]`},
		{optics, "max.tres.group.minutes", `[{"type":"cpu","name":"","id":1,"count":600}]`},
		{ann, "lineage", `"/physics/optics/0-ann/"`},
		{ann, "is_default", `true`},
		{ann, "shares_raw", `3`},
		{ann, "qos", `["high"]`},
		{ann, "default.qos", `"high"`},
		{ann, "max.jobs.active", number("2")},
		{ann, "max.jobs.total", number("5")},
		{ann, "max.jobs.per.submitted", infinite},
		{ann, "max.jobs.per.wall_clock", number("60")},
		{ann, "max.tres.total", `[{"type":"cpu","name":"","id":1,"count":0}]`},
		{tree.Associations(nil, Selection{"root"})[0], "qos", `["normal"]`},
		{tree.Accounts(Selection{"optics"})[0], "coordinators", `[{"name":"bob","direct":false}]`},
		{users[0], "associations", `[{"account":"optics","cluster":"lab","partition":"","user":"ann","id":0}]`},
		{users[1], "coordinators", `[{"name":"physics","direct":true},{"name":"optics","direct":false}]`},
		{users[1], "administrator_level", `["Operator"]`},
		{users[2], "administrator_level", `["Administrator"]`},
	} {
		got, err := json.Marshal(c.record)
		for key := range strings.SplitSeq(c.path, ".") {
			var members map[string]json.RawMessage
			if err == nil {
				err = json.Unmarshal(got, &members)
			}
			got = members[key]
		}
		if err != nil || string(got) != c.want {
			t.Errorf("%s of %v is %s (%v), want %s", c.path, c.record[0].Value, got, err, c.want)
		}
	}
}
