package store

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	completed = apiv1.JobState_JOB_STATE_COMPLETED
	failed    = apiv1.JobState_JOB_STATE_FAILED
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openAt(t *testing.T, path string) *Store {
	t.Helper()
	s, err := Open(path)
	must(t, err)
	t.Cleanup(func() { s.Close() })
	return s
}

func openNew(t *testing.T) *Store {
	return openAt(t, filepath.Join(t.TempDir(), "odd? name#", "history.db"))
}

func second(n int) time.Time { return time.Unix(1_700_000_000+int64(n), 0) }

func finishedJob(id uint32, state apiv1.JobState) *logv1.ArchivedJob {
	return &logv1.ArchivedJob{Job: &apiv1.Job{
		Id: id, Owner: &apiv1.JobOwner{Uid: id % 3}, Spec: &apiv1.JobSpec{Name: fmt.Sprint("name-", id%4), Account: fmt.Sprint("lab", id%2)},
		Status: &apiv1.JobStatus{State: state, SubmitTime: timestamppb.New(second(int(id))), EndTime: timestamppb.New(second(int(id) + 10))},
	}}
}

func blobOf(text string, uid uint32) *logv1.ArchivedBlob {
	return &logv1.ArchivedBlob{Sha256: fmt.Sprintf("%x", sha256.Sum256([]byte(text))), Data: []byte(text), Uid: uid}
}

func auditRecords(numbers ...uint64) Batch {
	var records []*apiv1.AuditRecord
	for _, number := range numbers {
		records = append(records, &apiv1.AuditRecord{Number: number, Time: timestamppb.New(second(int(number)))})
	}
	return Batch{Audit: slices.Values(records)}
}

func selectedIDs(t *testing.T, s *Store, q Query) []uint32 {
	t.Helper()
	var ids []uint32
	must(t, s.ScanJobs(t.Context(), q, func(record *logv1.ArchivedJob) bool {
		ids = append(ids, record.Job.Id)
		return true
	}))
	return ids
}

func auditNumbers(t *testing.T, s *Store, before uint64, since, until time.Time) []uint64 {
	t.Helper()
	var numbers []uint64
	must(t, s.ScanAudit(t.Context(), before, since, until, func(record *apiv1.AuditRecord) bool {
		numbers = append(numbers, record.Number)
		return true
	}))
	return numbers
}

func allows[T comparable](list []T, value T) bool {
	return len(list) == 0 || slices.Contains(list, value)
}

func TestQueriesSelectWhatAPlainFilterSelects(t *testing.T) {
	s, random := openNew(t), rand.New(rand.NewPCG(1, 2))
	var all []*logv1.ArchivedJob
	for id := uint32(1); id < 40_000; id += 1 + random.Uint32N(80) {
		record := finishedJob(id, []apiv1.JobState{completed, failed}[random.IntN(2)])
		if random.IntN(200) == 0 {
			record.Job.Status.EndTime = timestamppb.New(second(int(id) + 20_000))
		}
		all = append(all, record)
	}
	must(t, s.Append(t.Context(), Batch{Name: 1, Jobs: all}))
	for range 100 {
		since := random.IntN(45_000)
		q := Query{
			FromID: random.Uint32N(10_000), EndedSince: second(since), SubmittedBefore: second(since + random.IntN(9000)),
			UIDs: []uint32{1, 2}[:random.IntN(3)], Accounts: []string{"lab1", "none"}[:random.IntN(3)],
			Names: []string{"name-1", "name-3"}[:random.IntN(3)], States: []apiv1.JobState{failed, completed}[:random.IntN(3)],
		}
		var want []uint32
		for _, record := range all {
			job := record.Job
			inPeriod := !job.Status.EndTime.AsTime().Before(q.EndedSince) && job.Status.SubmitTime.AsTime().Before(q.SubmittedBefore)
			isListed := allows(q.UIDs, job.Owner.Uid) && allows(q.Accounts, job.Spec.Account) && allows(q.Names, job.Spec.Name)
			if job.Id >= q.FromID && inPeriod && isListed && allows(q.States, job.Status.State) {
				want = append(want, job.Id)
			}
		}
		if got := selectedIDs(t, s, q); !slices.Equal(got, want) {
			t.Fatalf("%+v selects %v, want %v", q, got, want)
		}
	}
	farFuture := Query{SubmittedBefore: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)}
	if got := selectedIDs(t, s, farFuture); len(got) != len(all) {
		t.Errorf("a period that ends in the year 9999 selects %d of %d jobs", len(got), len(all))
	}
}

func TestArraysAreFoundByIDAndByElement(t *testing.T) {
	s := openNew(t)
	batch := Batch{Name: 1, Jobs: []*logv1.ArchivedJob{finishedJob(4, completed)}}
	for id, elements := range map[uint32]string{5: "2-9", 6: "0", 7: "1"} {
		record := finishedJob(id, failed)
		record.Job.Status.ArrayJobId, record.Job.Status.ArrayIndexes = 5, elements
		batch.Jobs = append(batch.Jobs, record)
	}
	must(t, s.Append(t.Context(), batch))
	if got := selectedIDs(t, s, Query{JobIDs: []uint32{7, 4}, Elements: []Elements{{5, 1, 3}}}); !slices.Equal(got, []uint32{4, 5, 7}) {
		t.Errorf("jobs 4 and 7 with elements 1-3 are %v", got)
	}
	if got := selectedIDs(t, s, Query{Elements: []Elements{WholeArray(4)}}); got != nil {
		t.Errorf("job 4 is no array, but has the records %v", got)
	}
	for id, want := range map[uint32]int{4: 1, 5: 3, 6: 1, 8: 0} {
		if outcomes, err := s.Outcomes(t.Context(), id); err != nil || len(outcomes) != want {
			t.Errorf("job %d has the outcomes %v (%v), want %d", id, outcomes, err, want)
		}
	}
}

func TestNamedJobsAreFoundOnceAndInOrderAcrossBatches(t *testing.T) {
	const jobs = 2*namedBatch + 100
	s := openNew(t)
	batch := Batch{Name: 1}
	// The records of arrays 1, 2 and 3 alternate with plain jobs.
	query := Query{FromID: 2, Elements: []Elements{WholeArray(1), WholeArray(2), {3, 10, 20}}}
	var want []uint32
	for id := uint32(1); id <= jobs; id++ {
		record, array, index := finishedJob(id, completed), id%4, id/4
		if array > 0 {
			record.Job.Status.ArrayJobId, record.Job.Status.ArrayIndexes = array, fmt.Sprint(index)
		}
		if array <= 1 {
			query.JobIDs = append(query.JobIDs, id)
		}
		if id >= query.FromID && (array != 3 || index >= 10 && index <= 20) {
			want = append(want, id)
		}
		batch.Jobs = append(batch.Jobs, record)
	}
	slices.Reverse(query.JobIDs)
	must(t, s.Append(t.Context(), batch))
	if got := selectedIDs(t, s, query); !slices.Equal(got, want) {
		t.Errorf("got %d jobs, want %d", len(got), len(want))
	}
}

func TestImportBringsAStoreUpToDateAndKeepsNewerVersions(t *testing.T) {
	source, copied := openNew(t), openNew(t)
	script := blobOf("script", 7)
	first := auditRecords(1, 2)
	first.Name, first.Jobs, first.Blobs = 10, []*logv1.ArchivedJob{finishedJob(1, failed), finishedJob(2, failed)}, []*logv1.ArchivedBlob{script}
	must(t, source.Append(t.Context(), first))
	var old, recent bytes.Buffer
	must(t, source.Export(t.Context(), 0, &old))
	must(t, source.Append(t.Context(), Batch{Name: 20, Jobs: []*logv1.ArchivedJob{finishedJob(2, completed)}}))
	must(t, source.Export(t.Context(), 10, &recent))
	importFrom := func(data []byte) error {
		return copied.Import(t.Context(), bytes.NewReader(data), func() error { return nil })
	}

	for length := range old.Len() {
		if importFrom(old.Bytes()[:length]) == nil || copied.Mark().CompleteThrough != 0 {
			t.Fatalf("an export that was cut after %d bytes counts as complete", length)
		}
	}
	for _, data := range [][]byte{old.Bytes(), recent.Bytes(), old.Bytes()} {
		must(t, importFrom(data))
	}
	must(t, copied.Close())
	copied = openAt(t, copied.path)
	if got := copied.Mark().CompleteThrough; got != 20 {
		t.Errorf("the copy is complete through %d, want 20", got)
	}
	if got := selectedIDs(t, copied, Query{States: []apiv1.JobState{failed}}); !slices.Equal(got, []uint32{1}) {
		t.Errorf("the failed jobs are %v, want only job 1", got)
	}
	if blob, err := copied.Blob(t.Context(), script.Sha256); err != nil || string(blob.GetData()) != "script" || !slices.Equal(blob.Uids, []uint32{7}) {
		t.Errorf("the script is %v (%v)", blob, err)
	}
	if got := auditNumbers(t, copied, math.MaxUint64, time.Time{}, time.Time{}); !slices.Equal(got, []uint64{2, 1}) {
		t.Errorf("the audit records are %v", got)
	}
}

func TestAuditRecordsAreBoundedByNumberAndTime(t *testing.T) {
	s := openNew(t)
	must(t, s.Append(t.Context(), auditRecords(1, 2, 3, 4, 5, 6)))
	if got := auditNumbers(t, s, 100, second(2), second(5)); !slices.Equal(got, []uint64{4, 3, 2}) {
		t.Errorf("seconds 2 to 4 have the records %v", got)
	}
	if got := auditNumbers(t, s, 3, time.Time{}, time.Time{}); !slices.Equal(got, []uint64{2, 1}) {
		t.Errorf("the records before 3 are %v", got)
	}
}

func TestExpiryKeepsBlobsThatLaterJobsReferTo(t *testing.T) {
	s := openNew(t)
	shared, single := blobOf("shared", 1), blobOf("single", 1)
	old := auditRecords(1)
	old.Name, old.Blobs = 10, []*logv1.ArchivedBlob{shared, single}
	for id := range uint32(expireRows + 1) {
		old.Jobs = append(old.Jobs, finishedJob(id+1, completed))
	}
	must(t, s.Append(t.Context(), old))
	must(t, s.Append(t.Context(), Batch{Name: 20, Jobs: old.Jobs[:1], Blobs: []*logv1.ArchivedBlob{blobOf("shared", 2)}}))
	must(t, s.Append(t.Context(), Batch{Name: 30, Jobs: []*logv1.ArchivedJob{finishedJob(9000, failed)}}))
	for more := true; more; {
		var err error
		more, err = s.Expire(t.Context(), 20, 0)
		must(t, err)
	}
	if got := selectedIDs(t, s, Query{}); !slices.Equal(got, []uint32{1, 9000}) {
		t.Errorf("the jobs %v are left, want 1 and 9000", got)
	}
	if blob, err := s.Blob(t.Context(), shared.Sha256); err != nil || !slices.Equal(blob.GetUids(), []uint32{2}) {
		t.Errorf("the shared blob is %v (%v)", blob, err)
	}
	if blob, err := s.Blob(t.Context(), single.Sha256); err != nil || blob != nil {
		t.Errorf("the expired blob is %v (%v)", blob, err)
	}
	if got := auditNumbers(t, s, 100, time.Time{}, time.Time{}); got != nil {
		t.Errorf("the audit records %v are left", got)
	}
}

func TestDamageIsReportedInsteadOfWrongAnswers(t *testing.T) {
	s := openNew(t)
	record := finishedJob(1, completed)
	record.Job.Spec.Comment = "only in the record"
	must(t, s.Append(t.Context(), Batch{Name: 1, Jobs: []*logv1.ArchivedJob{record}}))
	must(t, s.Close())
	content, err := os.ReadFile(s.path)
	must(t, err)

	must(t, os.WriteFile(s.path, bytes.ReplaceAll(content, []byte("only in"), []byte("ONLY in")), 0o600))
	s = openAt(t, s.path)
	if _, err := s.Job(t.Context(), 1); !errors.Is(err, ErrDamaged) || !s.Damaged() {
		t.Errorf("reading a changed record gives %v", err)
	}
	must(t, s.Close())

	must(t, os.WriteFile(s.path, content[:len(content)/2], 0o600))
	if _, err := Open(s.path); !errors.Is(err, ErrDamaged) {
		t.Errorf("opening half of a file gives %v", err)
	}
}

func TestFilesArePrivateAndTheirDeletionIsNoticed(t *testing.T) {
	s := openNew(t)
	must(t, s.Append(t.Context(), Batch{Name: 1}))
	for _, path := range []string{s.path, s.path + "-wal"} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", path, info, err)
		}
	}
	wasThere := !s.Vanished()
	must(t, os.Remove(s.path))
	if !wasThere || !s.Vanished() {
		t.Error("Vanished does not follow the file")
	}
}
