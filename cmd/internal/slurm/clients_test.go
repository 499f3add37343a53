package slurm

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hpc/muster/cmd/internal/slurm/slurmtest"
)

// TestClientsFindWhatTheyParse has the listings that client programs run, with the text that each takes from the output.
func TestClientsFindWhatTheyParse(t *testing.T) {
	for client, cases := range map[string]map[string]string{
		"submitit": {
			"sacct -o JobID,State,NodeList --parsable2 -j 2 -j 3": "JobID|State|NodeList 2|FAILED|n1 3_1|RUNNING|n1 3_2|RUNNING|n1 3_[3-6%2]|PENDING|None assigned",
		},
		"snakemake": {
			"sinfo -o %P": "PARTITION main* low",
			"sacct -P -n --format=JobIdRaw,State -j 1": "1|COMPLETED",
			"sacct -P -b -j 2 -n":                      "2|FAILED|3:0",
			"scontrol show jobid -dd 6":                "…JobState=RUNNING ",
			"sacct -X --parsable2 --clusters all --noheader --format=JobIdRaw,State --starttime 2026-11-30T00:00 --endtime now --name run1": "6|RUNNING",
			"squeue --format=%i|%T --states=all --noheader --name early-ok":                                                                 "1|COMPLETED",
			"sacct -j 6 -n -X -o nodelist%-256": "n[1-2]",
			"scontrol show config":              "…MinJobAge = 300 sec",
			"scontrol show partition":           "…PartitionName=main…MaxTime=UNLIMITED…MaxNodes=UNLIMITED…TotalCPUs=64…TotalNodes=4…gres/gpu=32",
		},
		"Nextflow": {"squeue --noheader -o %i_%t -t all -p main -u root --only-job-state": "…1_CD…2_F…6_R…7_PD"},
		"Parsl":    {"sacct -X --noheader --format=jobid,state%20 --job 1,7": "1 COMPLETED 7 PENDING"},
		"simple_slurm": {
			`squeue --me -j 6 -o "%i","%j","%t","%M","%L","%D","%C","%m","%b","%R"`: `…"JOBID","NAME",…"6","run1","R","0:10","9:50","2","2","0","gres/gpu:2","n[1-2]"`,
		},
		"Open OnDemand": {
			"squeue --all --states=all --noconvert -j 6 -O JobID:\x1f,tres-per-node:\x1f,SCT:\x1f,JobArrayID:\x1f,WCKey:\x1f": "…WCKEY\x1f 6\x1fgres/gpu:2\x1f*:*:*\x1f6\x1f(null)\x1f",
			"sinfo -aho %F/%C": "2/2/0/4/4/60/0/64",
			"sinfo -ahNO nodehost:100,gres:512,gresused:512,statelong -n n1": "n1 gpu:h100:8 gpu:h100:2(IDX:0-1) mixed",
			"scontrol show part -o": "…PartitionName=main AllowGroups=ALL",
			"sacct -P --delimiter \x1f -n --units G --allocations -o jobid,reqmem -j 30": "30\x1f2G",
		},
		"exporters": {
			"squeue -a -r -h -o %A|%T|%C -j 6":   "6|RUNNING|2",
			"squeue -h -o %A,%T,%r --states=all": "…7,PENDING,Resources",
			"sinfo -h -o%R,%C":                   "main,4/60/0/64 low,0/16/0/16",
			"sinfo -h -o %D,%T":                  "2,mixed 2,idle",
			"sinfo -h -N -O NodeList,AllocMem,Memory,CPUsState,StateLong -n n1": "n1 0 8000 3/13/0/16 mixed",
		},
		"NeMo-Run": {
			"squeue --start --noheader -j 13 -o %i|%S|%T": "13|2026-11-30T15:09:51|PENDING",
			"squeue -n run1 -h -o %A":                     "6",
			"sacct --json -S1970-01-01-00:00:01":          `…"job_id": 6,`,
			"scontrol show hostnames=n[1-2]":              "n1 n2",
		},
		"Soperator": {
			"sinfo -N --partition=low --responding --json":                          `…"nodes": [ "n4" ]`,
			"sacct -j 2 --parsable2 --format=JobID,State,ExitCode,Reason,Start,End": "…2|FAILED|3:0|NonZeroExitCode|2026-11-30T14:09:48|2026-11-30T14:09:48",
		},
		"milatools": {"squeue --me --nodelist n2 -ho %A": "6"},
	} {
		t.Run(client, func(t *testing.T) {
			c := slurmtest.Varied(t)
			c.Reserved = nil
			expectListings(t, c, cases)
		})
	}
}

func TestAFormatCanBuildJSON(t *testing.T) {
	out := runListing(t, slurmtest.Varied(t), `squeue --states=all -h -r -o {"a":"%a","id":%A,"cpus":%C,"end":"%e"}`)
	if out.Stdout == "" {
		t.Fatalf("%+v", out)
	}
	for line := range strings.Lines(out.Stdout) {
		if !json.Valid([]byte(line)) {
			t.Errorf("not JSON: %s", line)
		}
	}
}
