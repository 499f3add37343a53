package archive

import (
	"slices"

	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/archive"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// blobSet collects the blobs of a batch. The jobs of an array share theirs, so each is listed once.
type blobSet struct {
	view  *fsm.View
	list  []*logv1.ArchivedBlob
	byKey map[blobKey]*logv1.ArchivedBlob
}

type blobKey struct {
	sha     string
	uid     uint32
	expires bool
}

func (s *blobSet) addJob(record *logv1.ArchivedJob) {
	expiry, expires := archive.EnvironmentExpiry(s.view, record.Job)
	environments := slices.Sorted(slices.Values(archive.EnvironmentsOf(record)))
	for _, sha := range archive.BlobsOf(record) {
		_, isEnvironment := slices.BinarySearch(environments, sha)
		switch {
		case !isEnvironment || !expires:
			s.add(sha, record.Job.Owner.Uid, 0)
		case expiry.After(s.view.StateTime()):
			s.add(sha, record.Job.Owner.Uid, expiry.UnixNano())
		}
	}
}

func (s *blobSet) add(sha string, uid uint32, expireNs int64) {
	key := blobKey{sha: sha, uid: uid, expires: expireNs != 0}
	if listed := s.byKey[key]; listed != nil {
		listed.ExpireNs = max(listed.ExpireNs, expireNs)
		return
	}
	stored := s.view.Blob(sha)
	if stored == nil { // A job that was adopted after a restore may lack its blobs.
		return
	}
	s.byKey[key] = &logv1.ArchivedBlob{Sha256: sha, Data: stored.Data, Uid: uid, ExpireNs: expireNs}
	s.list = append(s.list, s.byKey[key])
}
