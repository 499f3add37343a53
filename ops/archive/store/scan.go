package store

import (
	"context"
	"database/sql"
	"encoding/json"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// Query selects the jobs that meet every condition that is set.
type Query struct {
	// FromID is the lowest job id.
	FromID uint32
	// JobIDs and Elements name jobs; a job that either names is selected.
	JobIDs   []uint32
	Elements []Elements

	UIDs     []uint32
	Accounts []string
	Names    []string
	States   []apiv1.JobState
	// EndedSince and SubmittedBefore bound a period; the zero time leaves it open.
	EndedSince, SubmittedBefore time.Time
}

// Elements names the records of an array that may have an index from First to Last.
type Elements struct{ Array, First, Last uint32 }

// WholeArray names all records of an array.
func WholeArray(id uint32) Elements { return Elements{Array: id, Last: math.MaxUint32} }

// ScanJobs calls visit for the selected jobs by ascending id, until visit returns false. visit may keep the record.
func (s *Store) ScanJobs(ctx context.Context, q Query, visit func(*logv1.ArchivedJob) bool) error {
	if len(q.JobIDs) > 0 || len(q.Elements) > 0 {
		return s.classify(s.scanNamed(ctx, q, visit))
	}
	return s.classify(s.scanPeriod(ctx, q, visit))
}

// Job returns a job, or nil.
func (s *Store) Job(ctx context.Context, id uint32) (*logv1.ArchivedJob, error) {
	var found *logv1.ArchivedJob
	err := s.ScanJobs(ctx, Query{JobIDs: []uint32{id}}, func(record *logv1.ArchivedJob) bool {
		found = record
		return false
	})
	return found, err
}

// namedBatch is how many named jobs are looked up at a time. It is above a page of a listing, and keeps the page's cost independent of
// the size of an array.
const namedBatch = 2048

func (s *Store) scanNamed(ctx context.Context, q Query, visit func(*logv1.ArchivedJob) bool) error {
	jobIDs := slices.Sorted(slices.Values(q.JobIDs))
	// Most names are of whole arrays, which so share one statement.
	arraysByRange := map[indexRange][]uint32{}
	for _, e := range q.Elements {
		indexes := indexRange{e.First, e.Last}
		arraysByRange[indexes] = append(arraysByRange[indexes], e.Array)
	}
	for from := q.FromID; ; {
		ids, err := s.nextNamed(ctx, jobIDs, arraysByRange, from)
		if err != nil || len(ids) == 0 {
			return err
		}
		where := q.conditions()
		addList(&where, "id", ids)
		more, err := s.visitJobs(ctx, "NOT INDEXED", where, visit)
		last := ids[len(ids)-1]
		if err != nil || !more || len(ids) < namedBatch || last == math.MaxUint32 {
			return err
		}
		from = last + 1
	}
}

type indexRange struct{ first, last uint32 }

// nextNamed returns the lowest namedBatch ids, from an id on, among sorted job ids and the records of arrays.
func (s *Store) nextNamed(ctx context.Context, jobIDs []uint32, arraysByRange map[indexRange][]uint32, from uint32) ([]uint32, error) {
	start, _ := slices.BinarySearch(jobIDs, from)
	ids := slices.Clone(jobIDs[start:])
	for indexes, arrays := range arraysByRange {
		where := conditions{"array_id > 0 AND id >= ? AND last_index >= ? AND first_index <= ?", []any{from, indexes.first, indexes.last}}
		addList(&where, "array_id", arrays)
		more, err := collect[uint32](s.reads.QueryContext(ctx,
			"SELECT id FROM jobs INDEXED BY jobs_by_array WHERE "+where.sql+" ORDER BY id LIMIT ?", append(where.args, namedBatch)...))
		if err != nil {
			return nil, err
		}
		ids = append(ids, more...)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	return ids[:min(len(ids), namedBatch)], nil
}

func (s *Store) scanPeriod(ctx context.Context, q Query, visit func(*logv1.ArchivedJob) bool) error {
	since, before := q.period()
	blocks, err := collect[int64](s.reads.QueryContext(ctx,
		"SELECT block FROM blocks WHERE block >= ? AND last_end_ns >= ? AND first_submit_ns < ? ORDER BY block", q.FromID>>blockBits, since, before))
	if err != nil {
		return err
	}
	index := "NOT INDEXED" // SQLite still uses the primary key
	if len(q.UIDs) == 1 {
		index = "INDEXED BY jobs_by_user"
	}
	for _, number := range blocks {
		where := q.conditions()
		where.add("id >= ?", max(number<<blockBits, int64(q.FromID)))
		where.add("id < ?", (number+1)<<blockBits)
		if more, err := s.visitJobs(ctx, index, where, visit); err != nil || !more {
			return err
		}
	}
	return nil
}

// visitJobs reports whether visit wants more.
func (s *Store) visitJobs(ctx context.Context, index string, where conditions, visit func(*logv1.ArchivedJob) bool) (more bool, err error) {
	rows, err := s.reads.QueryContext(ctx,
		"SELECT (SELECT record FROM records WHERE records.id = jobs.id) FROM jobs "+index+" WHERE "+where.sql+" ORDER BY id", where.args...)
	if err != nil {
		return false, err
	}
	return eachRecord(rows, func(encoded []byte) (bool, error) {
		record := &logv1.ArchivedJob{}
		err := proto.Unmarshal(encoded, record)
		return err == nil && visit(record), err
	})
}

func (q Query) period() (sinceNs, beforeNs int64) {
	return boundNs(q.EndedSince, 0), boundNs(q.SubmittedBefore, math.MaxInt64)
}

// boundNs converts a bound of a period. Callers may give any year, and nanoseconds end in 2262.
func boundNs(t time.Time, ifOpen int64) int64 {
	if t.IsZero() {
		return ifOpen
	}
	return int64(t.Sub(time.Unix(0, 0))) // Sub saturates
}

// conditions is a WHERE clause with its arguments.
type conditions struct {
	sql  string
	args []any
}

func (q Query) conditions() conditions {
	since, before := q.period()
	where := conditions{"end_ns >= ? AND submit_ns < ?", []any{since, before}}
	addList(&where, "uid", q.UIDs)
	addList(&where, "account", q.Accounts)
	addList(&where, "name", q.Names)
	addList(&where, "state", q.States)
	return where
}

func (c *conditions) add(condition string, arg any) {
	c.sql += " AND " + condition
	c.args = append(c.args, arg)
}

// addList passes several values as one JSON array, because SQLite bounds the number of parameters.
func addList[T ~uint32 | ~int32 | ~string](c *conditions, column string, values []T) {
	switch len(values) {
	case 0:
	case 1:
		c.add(column+" = ?", values[0])
	default:
		encoded, _ := json.Marshal(values) // numbers and strings always encode
		c.add(column+" IN (SELECT value FROM json_each(?))", string(encoded))
	}
}

// collect returns the only column of a query's result.
func collect[T uint32 | int64 | string](rows *sql.Rows, err error) ([]T, error) {
	if err != nil {
		return nil, err
	}
	var values []T
	err = eachRow(rows, func() (bool, error) {
		var value T
		err := rows.Scan(&value)
		values = append(values, value)
		return true, err
	})
	return values, err
}
