package control

import (
	"testing"
	"time"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	peerv1 "github.com/muster-hpc/muster/proto/muster/peer/v1"
)

func TestTheFirstGrantOfATermIsNotKeptWaiting(t *testing.T) {
	began, limits := time.Now(), bounds{lease: 10 * time.Second}
	l := newLiveness(began)
	l.of(&apiv1.Node{Number: 1}) // the leader has looked over its nodes
	beat, at := &peerv1.Beat{Node: 1, Sequence: 8, LastGrant: 7}, began.Add(time.Second)
	if patience := l.patienceFor(beat, at, limits); patience > patienceReady {
		t.Errorf("the first grant may wait %v", patience)
	}
	l.grant([]*peerv1.Beat{beat}, nil, at)
	if patience := l.patienceFor(beat, at.Add(time.Second), limits); patience != limits.patience() {
		t.Errorf("the second grant may wait %v, not %v", patience, limits.patience())
	}
}
