package state

import (
	"fmt"
	"iter"
	"strings"

	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// The catalogue has what operators keep besides nodes and jobs: accounts, users, qualities of service, use, reservations. Each entry has a key
// "kind/name". There are thousands of them, not millions, so that changes are told by kind.

// EntryKind is the part of an entry's key before the first slash.
type EntryKind uint8

// Kinds of entries.
const (
	EntryAccount EntryKind = iota
	EntryUser
	EntryQos
	EntryUsage
	EntryReservation
	EntryHost
	EntryJoinToken
	EntryHostPolicy
	EntryBackups
	EntryHistory
	EntryCA
	EntryCertificate
	EntryWebhook
	EntryWebhookEvent
	EntryAudit
	EntryRecoveries
	EntryArchive
	EntryToken
	EntryIdempotency
	EntryMailQueue
	EntryMail
	EntryArrayMail
	EntryMailTimer
	EntryPool
	EntryUserGroups
	EntryReservationUsage
	EntryIncident
	EntryNodeEvent
	EntryMachine
	EntryDependencyReview
	entryKinds
)

var entryNames = [entryKinds]string{
	"account", "user", "qos", "usage", "reservation", "host",
	"jointoken", "hostpolicy", "backups", "history", "ca", "certificate",
	"webhook", "webhookevent",
	"audit",
	"recoveries",
	"archive",
	"token",
	"idempotency",
	"mailqueue", "mail", "arraymail", "mailtimer",
	"pool",
	"groups", "reservationusage",
	"incident", "nodeevent",
	"machine",
	"dependencyreview",
}

// String returns the kind as it is written in keys.
func (k EntryKind) String() string { return entryNames[k] }

// Key returns the key of an entry of this kind.
func (k EntryKind) Key(name string) string { return entryNames[k] + "/" + name }

// kindOf returns the kind of a key and whether it has one and a name.
func kindOf(key string) (EntryKind, bool) {
	kind, name, found := strings.Cut(key, "/")
	for k, s := range entryNames {
		if s == kind {
			return EntryKind(k), found && name != ""
		}
	}
	return 0, false
}

// Entry returns an entry of the catalogue by its key, or nil.
func (v *View) Entry(key string) *logv1.Entry {
	e, _ := v.entries.Get(key)
	return e
}

// Entries yields the entries of a kind by key.
func (v *View) Entries(kind EntryKind) iter.Seq[*logv1.Entry] {
	return func(yield func(*logv1.Entry) bool) {
		prefix := kind.Key("")
		for key, e := range v.entries.From(prefix) {
			if !strings.HasPrefix(key, prefix) || !yield(e) {
				return
			}
		}
	}
}

// MaxIncidents bounds the recorded incidents to a few megabytes. That is two years of a cluster with 2,000 nodes.
const MaxIncidents = 20_000

// IncidentCount returns the number of entries of the kind EntryIncident.
func (v *View) IncidentCount() int { return v.incidents }

// NodeEventCount returns the number of entries of the kind EntryNodeEvent.
func (v *View) NodeEventCount() int { return v.nodeEvents }

// EntriesChanged returns when an entry of a kind was put or removed last. After a restore it is when it was restored: nothing less is known.
func (v *View) EntriesChanged(kind EntryKind) Rev { return v.entriesAt[kind] }

// PutEntry stores an entry of the catalogue. Its revision must be set, and its key must be of a known kind.
func (s *State) PutEntry(e *logv1.Entry) {
	old := s.Entry(e.Key)
	s.tally.Charged(old.GetUsage(), e.GetUsage())
	s.keys.replace(old, e)
	if old == nil && e.GetIncident() != nil {
		s.incidents++
	}
	if old == nil && e.GetNodeEvent() != nil {
		s.nodeEvents++
	}
	s.entries.Put(e.Key, e)
	s.entryChanged(e.Key)
}

// RemoveEntry removes an entry, if there is one.
func (s *State) RemoveEntry(key string) {
	if old := s.Entry(key); old != nil {
		s.tally.Charged(old.GetUsage(), nil)
		s.keys.replace(old, nil)
		if old.GetIncident() != nil {
			s.incidents--
		}
		if old.GetNodeEvent() != nil {
			s.nodeEvents--
		}
		s.entries.Delete(key)
		s.entryChanged(key)
	}
}

func (s *State) entryChanged(key string) {
	kind, known := kindOf(key)
	if !known {
		panic("fsm/state: entry with the key " + key) // Apply makes the keys.
	}
	s.entriesAt[kind] = RevOf(s.revision)
}

func (l *loader) entry(e *logv1.Entry) error {
	if kind, known := kindOf(e.GetKey()); !known || e.Revision == nil || e.Item == nil || itemKind(e) != kind {
		return fmt.Errorf("entry %q of the catalogue is incomplete", e.GetKey())
	}
	if l.Entry(e.Key) != nil {
		return errDuplicate("entry", e.Key)
	}
	e.Revision = l.share(e.Revision)
	l.PutEntry(e)
	return nil
}

// itemKind returns the kind that an entry's record has; entryKinds for none.
func itemKind(e *logv1.Entry) EntryKind {
	switch e.Item.(type) {
	case *logv1.Entry_Account:
		return EntryAccount
	case *logv1.Entry_User:
		return EntryUser
	case *logv1.Entry_Qos:
		return EntryQos
	case *logv1.Entry_Usage:
		return EntryUsage
	case *logv1.Entry_Reservation:
		return EntryReservation
	case *logv1.Entry_Host:
		return EntryHost
	case *logv1.Entry_JoinToken:
		return EntryJoinToken
	case *logv1.Entry_ServiceToken:
		return EntryToken
	case *logv1.Entry_HostPolicy:
		return EntryHostPolicy
	case *logv1.Entry_Backups:
		return EntryBackups
	case *logv1.Entry_ConfigurationHistory:
		return EntryHistory
	case *logv1.Entry_CaRotation:
		return EntryCA
	case *logv1.Entry_HostCertificate:
		return EntryCertificate
	case *logv1.Entry_Webhook:
		return EntryWebhook
	case *logv1.Entry_WebhookEvent:
		return EntryWebhookEvent
	case *logv1.Entry_AuditRecord:
		return EntryAudit
	case *logv1.Entry_RecoveryTotals:
		return EntryRecoveries
	case *logv1.Entry_Archive:
		return EntryArchive
	case *logv1.Entry_Idempotency:
		return EntryIdempotency
	case *logv1.Entry_MailQueue:
		return EntryMailQueue
	case *logv1.Entry_Mail:
		return EntryMail
	case *logv1.Entry_ArrayMail:
		return EntryArrayMail
	case *logv1.Entry_MailTimer:
		return EntryMailTimer
	case *logv1.Entry_PoolStatus:
		return EntryPool
	case *logv1.Entry_Machine:
		return EntryMachine
	case *logv1.Entry_UserGroups:
		return EntryUserGroups
	case *logv1.Entry_ReservationUsage:
		return EntryReservationUsage
	case *logv1.Entry_Incident:
		return EntryIncident
	case *logv1.Entry_NodeEvent:
		return EntryNodeEvent
	case *logv1.Entry_DependencyReview:
		return EntryDependencyReview
	default:
		return entryKinds
	}
}
