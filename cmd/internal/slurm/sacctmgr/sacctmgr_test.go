package sacctmgr

import (
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
)

// The answers to these commands, in this order, are those of a real sacctmgr, but for the cluster's name.
func TestVerbsInTheWordsOfSlurm(t *testing.T) {
	c := slurmtest.Recorded(t)
	for _, test := range []struct {
		words string
		code  int
		want  string
	}{
		{"-i add account physics Organization=uni", 0, " Adding Account(s)\n  physics\n Settings\n  Description     = physics\n  Organization    = uni\n" +
			" Associations =\n  C = base       A = physics             \n Settings\n"},
		{"-i add account laser parent=physics", 0, "  Parent        = physics\n"},
		{"-i add account chem,bio set fairshare=5", 0, "  chem\n  bio\n"},
		{"-i add account physics", 1, " Nothing new added.\n"},
		{"-i add account x parent=nosuch", 1, "Parent account 'nosuch' doesn't exist"},
		{"-i add user alice account=physics", 0, " Adding User(s)\n  alice\n Settings\n Associations =\n  C = base       A = physics              U = alice    \n"},
		{"-i add user bob,carol account=physics,chem fairshare=3", 0, "  C = base       A = chem                 U = carol    \n"},
		{"-i add user alice account=physics", 1, " Nothing new added.\n"},
		{"-i add user dave account=nosuch", 1, " This account 'nosuch' doesn't exist.\n        Contact your admin to add this account.\n"},
		{"-i add user dave account=physics partition=main", 1, "Associations are not per partition"},
		{"-i add account geo nonsense=3", 1, " Unknown option: nonsense=3\n Muster has no such setting"},
		{"-i add user dave", 1, " Need name of account to add user to.\n"},
		{"-i add qos high", 0, " Adding QOS(s)\n  high\n"},
		{"-i add qos high", 1, " Nothing new added.\n"},
		{"-i modify qos high set priority=100 GrpTRES=gres/gpu=8,cpu=4 MaxWall=1-0 MaxJobsPerUser=3 MaxTRESPerUser=cpu=2 MaxSubmitJobsPerUser=5 GrpTRESMins=cpu=1000", 0,
			" Modified qos...\n  high\n"},
		{"-i modify account physics set GrpTRES=cpu=2,gres/gpu=4 GrpJobs=3 MaxJobs=2 fairshare=7", 0, " Modified account associations...\n  C = base       A = physics of root\n"},
		{"-i modify account where name=physics set GrpTRES=cpu=-1", 0, " Modified account associations...\n"},
		{"-i modify user alice set MaxJobs=3 MaxTRESPerJob=cpu=2", 0, " Modified user associations...\n  C = base       A = physics              U = alice    \n"},
		{"-i modify user where name=alice account=physics set DefaultQOS=high QOS=+high", 0, " Modified user associations...\n"},
		{"-i modify user alice set nonsense=3", 1, " Unknown option: nonsense=3\n Use keyword 'where' to modify condition\n"},
		{"-i modify user alice set GrpTRES=fish=3", 1, "fish is not limited for jobs together"},
		{"-i modify account nosuch set fairshare=3", 1, " Nothing modified\n"},
		{"-P show account", 0, "Account|Descr|Org\nbio|bio|bio\nchem|chem|chem\nlaser|laser|physics\nphysics|physics|uni\nroot|default root account|root\n"},
		{"list user", 0, "      User   Def Acct     Admin \n---------- ---------- --------- \n     alice    physics      None \n       bob    physics      None \n"},
		{"-P -n show qos", 0, "high|100|00:00:00|||cluster|||1.000000|cpu=4,gres/gpu=8|cpu=1000||||||||1-00:00:00|cpu=2|3|5||||||\n"},
		{"-n show assoc tree format=account,user,share,grptres,maxjobs", 0, "" +
			"root                                    1                       \n root                      root         1                       \n bio                                    5                       \n" +
			" chem                                   5                       \n  chem                      bob         3                       \n" +
			"  chem                    carol         3                       \n physics                                7    gres/gpu=4       2 \n" +
			"  physics                 alice         1                     3 \n"},
		{"-nP show assoc where user=alice format=account,user,qos,defaultqos", 0, "physics|alice|high|high\n"},
		{"show assoc format=nonsense", 1, "Unknown field \"nonsense\""},
		{"show nonsense", 1, "No valid entity in show command\n"},
		{"nonsense", 1, "invalid keyword: nonsense\n"},
		{"-i delete user carol account=chem", 0, " Deleting user associations...\n  C = base       A = chem       U = carol    \n"},
		{"-i delete qos nosuch", 1, " Nothing deleted\n"},
		{"-i modify user alice set adminlevel=Operator", 0, " Modified users...\n  alice\n"},
		{"-i modify user alice set defaultaccount=chem", 1, " Can't modify because these users aren't associated with new default account 'chem'...\n  U = alice C = base\n"},
		{"-nP show user alice", 0, "alice|physics|Operator\n"},
		{"delete user", 1, " No conditions given to remove, not executing.\n"},
		{"modify user alice", 1, " You didn't give me anything to set\n"},
		{"-i delete account laser", 0, " Deleting accounts...\n  laser\n"},
		{"delete account bio", 0, "Would you like to commit changes? (You have 30 seconds to decide)\n(N/y):  Changes Discarded\n"},
		{"-r delete account bio", 1, "readonly"},
		{"-nP show tres", 0, "cpu||1\nmem||2\nnode||4\nbilling||5\ngres|gpu|1001\n"},
		{"-nP show cluster", 0, "base|127.0.0.11|6817|10752|1|"},
		{"--json show cluster", 0, `"name": "base"`},
		{"-P show user alice withassoc", 0, "User|Def Acct|Admin|Cluster|Account|Partition|Share|Priority|MaxJobs|MaxNodes|MaxCPUs|MaxSubmit|"},
		{"-nP show account physics withassoc", 0, "physics|physics|uni|base|root||7||3|"},
		{"-nP show assoc user=alice wolimits withdeleted", 0, "base|physics|alice|\n"},
		{"-nP show user alice format=user,defaultwckey,comment", 0, "alice||\n"},
		{"ping", 0, "is UP\n"},
	} {
		got := c.Run(t, Run, append([]string{"sacctmgr"}, strings.Fields(test.words)...)...)
		if got.Code != test.code || !strings.Contains(got.Stdout+got.Stderr, test.want) {
			t.Errorf("%s: code %d\n%s%swant\n%s", test.words, got.Code, got.Stdout, got.Stderr, test.want)
		}
	}
	if n := len(c.Accounting.Changed); n != 14 || c.Accounting.Changed[0].RequestId == "" {
		t.Errorf("%d changes were sent", n)
	}
}

func TestCommandsAndTheirAnswersAreReadFromStandardInput(t *testing.T) {
	s, stdout, stderr := slurmtest.Recorded(t).Session(t, "sacctmgr", "-nP")
	s.Stdin = strings.NewReader("add account a Description='two words'\ny\nadd account b\nn\n-i add account c\nshow account format=account,descr\n")
	code := Run(t.Context(), s)
	if want := "\na|two words\nc|c\nroot|"; code != 0 || !strings.Contains(stdout.String(), want) {
		t.Errorf("code %d\n%s%s", code, stdout, stderr)
	}
}
