package squeue

import (
	"cmp"
	"math"
	"time"

	"github.com/muster-hpc/muster/cmd/internal/slurm/format"
	"github.com/muster-hpc/muster/cmd/internal/slurm/record"
	"github.com/muster-hpc/muster/cmd/internal/spool"
)

// moment orders times; one that is not known comes last.
func moment(t time.Time) int64 {
	if t.IsZero() {
		return math.MaxInt64
	}
	return t.Unix()
}

// numeric are the fields that sort as numbers.
var numeric = map[byte]func(*row) int64{
	'A': func(r *row) int64 {
		if r.Step != nil {
			return int64(r.Step.GetNumTasks())
		}
		return int64(r.Job.GetId())
	},
	'F': func(r *row) int64 { return int64(r.ArrayID()) },
	'K': index,
	'c': func(r *row) int64 { return int64(r.MinCPUs()) },
	'C': func(r *row) int64 { return int64(r.CPUs()) },
	'd': func(r *row) int64 { return int64(r.Job.GetSpec().GetResources().GetTmpDiskMb()) },
	'D': func(r *row) int64 { return int64(r.Nodes()) },
	'e': func(r *row) int64 { return moment(r.End()) },
	'G': func(r *row) int64 { return int64(gid(r)) },
	'l': limitNumber,
	'L': func(r *row) int64 {
		if n := limitNumber(r); n != math.MaxInt64 {
			return n - r.Used()
		}
		return math.MaxInt64
	},
	'm': func(r *row) int64 {
		ask := r.Job.GetSpec().GetResources()
		return int64(cmp.Or(ask.GetMemoryPerCpuMb(), ask.GetMemoryPerNodeMb()))
	},
	'M': func(r *row) int64 {
		if r.Step != nil {
			return r.StepUsed()
		}
		return r.Used()
	},
	'p': rankInQueue,
	'Q': rankInQueue,
	'S': func(r *row) int64 {
		if r.Step != nil {
			return moment(record.At(r.Step.GetStartTime()))
		}
		return moment(r.Start())
	},
	'U': func(r *row) int64 { return int64(uid(r)) },
	'V': func(r *row) int64 { return moment(record.At(r.Job.GetStatus().GetSubmitTime())) },
	'y': func(r *row) int64 { return int64(r.Job.GetSpec().GetNice()) },
}

// rankInQueue orders as the scheduler does, by the partition's tier first, if the tiers were read.
func rankInQueue(r *row) int64 {
	return int64(r.View.PriorityTiers[r.PartitionName()])<<32 | int64(r.Priority())
}

// index is that of the row's first element; jobs that are no arrays come last.
func index(r *row) int64 {
	if r.Job.GetStatus().GetArrayJobId() == 0 {
		return math.MaxInt64
	}
	return int64(r.Elements().First())
}

// appendID orders as ids are written: by job or array, element, component and step.
func appendID(key spool.Key, r *row) spool.Key {
	return key.Number(int64(r.ArrayID())).Number(index(r)).Number(int64(r.Offset)).Number(int64(r.Step.GetId()))
}

func limitNumber(r *row) int64 {
	if r.Step != nil {
		return cmp.Or(int64(r.Step.GetSpec().GetTimeLimitS()), math.MaxInt64)
	}
	if n, ok := r.LimitSeconds(); ok {
		return n
	}
	return math.MaxInt64
}

// sortKey returns what appends a row's key. Rows with equal keys stay in order of their ids.
func sortKey(keys []format.SortKey, steps bool) func(spool.Key, *row) spool.Key {
	parts := make([]func(spool.Key, *row) spool.Key, len(keys))
	for i, k := range keys {
		parts[i] = keyOfField(k.Letter, steps)
	}
	return func(key spool.Key, r *row) spool.Key {
		for i, appendPart := range parts {
			begin := len(key)
			if key = appendPart(key, r); keys[i].Down {
				key.ReverseFrom(begin)
			}
		}
		return key
	}
}

func keyOfField(letter byte, steps bool) func(spool.Key, *row) spool.Key {
	if letter == 'i' {
		return appendID
	}
	if number, ok := numeric[letter]; ok {
		return func(key spool.Key, r *row) spool.Key { return key.Number(number(r)) }
	}
	if letter == 'T' {
		letter = 't'
	}
	text := letters[letter].Value
	if f, ok := stepLetters[letter]; ok && steps {
		text = f.Value
	}
	return func(key spool.Key, r *row) spool.Key { return key.Text(text(r)) }
}
