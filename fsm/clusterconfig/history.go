package clusterconfig

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// maxHistoryChanges and maxHistoryNames bound the history to some tens of KB. It explains a conflict; it is no audit log.
	maxHistoryChanges = 64
	maxHistoryNames   = 20
	// maxDescribedChanges bounds the changes in one message.
	maxDescribedChanges = 10
)

var historyKey = state.EntryHistory.Key("configuration")

// ConfigurationHistory returns the latest changes of the configuration and the accounts; nil if none is recorded.
func ConfigurationHistory(v *state.View) *apiv1.ConfigurationHistory {
	return v.Entry(historyKey).GetConfigurationHistory()
}

// RecordChange adds a change to the history. It must be called before the change is made. A nil configuration is unchanged.
func RecordChange(tx txn.Tx, configuration *apiv1.Configuration, entries AccountChanges) {
	if tx.State.Level() < level.AtomicConfiguration {
		return
	}
	change := &apiv1.ConfigurationChange{Revision: tx.Revision, Time: tx.Now(), User: tx.Caller().GetName()}
	if configuration != nil {
		noteConfiguration(change, tx.State.Configuration(), configuration)
	}
	for _, e := range entries.Put {
		old := tx.State.Entry(e.Key)
		// Every change stores the root account again, and the first one creates it.
		isRoot := e.GetAccount().GetName() == state.RootAccount
		switch {
		case isRoot && (old == nil || proto.Equal(old.GetAccount(), e.GetAccount())):
		case old == nil:
			noteName(change, &change.Added, e.Key)
		default:
			noteName(change, &change.Changed, e.Key)
		}
	}
	for _, key := range entries.Removed {
		noteName(change, &change.Removed, key)
	}
	history := ConfigurationHistory(tx.View())
	changes := history.GetChanges()
	changes = slices.Concat(changes[max(0, len(changes)+1-maxHistoryChanges):], []*apiv1.ConfigurationChange{change})
	putHistory(tx, &apiv1.ConfigurationHistory{Changes: changes, FollowedFile: history.GetFollowedFile()})
}

// RecordFollowedFile notes which version of their cluster file the controllers have applied.
func RecordFollowedFile(tx txn.Tx, file *apiv1.FollowedFile) {
	putHistory(tx, &apiv1.ConfigurationHistory{Changes: ConfigurationHistory(tx.View()).GetChanges(), FollowedFile: file})
}

func putHistory(tx txn.Tx, history *apiv1.ConfigurationHistory) {
	tx.State.PutEntry(&logv1.Entry{
		Key: historyKey, Revision: tx.Revision,
		Item: &logv1.Entry_ConfigurationHistory{ConfigurationHistory: history},
	})
}

func noteName(change *apiv1.ConfigurationChange, list *[]string, name string) {
	if len(change.Added)+len(change.Changed)+len(change.Removed) >= maxHistoryNames {
		change.Omitted++
		return
	}
	*list = append(*list, name)
}

func noteConfiguration(change *apiv1.ConfigurationChange, before, after *apiv1.Configuration) {
	if before.GetClusterName() != after.ClusterName {
		noteName(change, &change.Changed, "setting/cluster_name")
	}
	noteEntries(change, "partition/", before.GetPartitions(), after.Partitions)
	noteEntries(change, "pool/", before.GetNodePools(), after.NodePools)
	noteEntries(change, "license/", before.GetSettings().GetLicenses(), after.Settings.GetLicenses())
	noteEntries(change, "switch/", before.GetSettings().GetSwitches(), after.Settings.GetSwitches())
	old, updated := before.GetSettings().ProtoReflect(), after.Settings.ProtoReflect()
	fields := old.Descriptor().Fields()
	for i := range fields.Len() {
		field := fields.Get(i)
		isNoted := field.Name() == "licenses" || field.Name() == "switches"
		isSame := old.Has(field) == updated.Has(field) && (!old.Has(field) || old.Get(field).Equal(updated.Get(field)))
		if !isNoted && !isSame {
			noteName(change, &change.Changed, "setting/"+string(field.Name()))
		}
	}
}

type namedMessage interface {
	proto.Message
	GetName() string
}

func noteEntries[M namedMessage](change *apiv1.ConfigurationChange, prefix string, before, after []M) {
	unmatched := make(map[string]M, len(before)) // only looked up
	for _, entry := range before {
		unmatched[entry.GetName()] = entry
	}
	for _, entry := range after {
		old, existed := unmatched[entry.GetName()]
		delete(unmatched, entry.GetName())
		if !existed {
			noteName(change, &change.Added, prefix+entry.GetName())
		} else if !proto.Equal(old, entry) {
			noteName(change, &change.Changed, prefix+entry.GetName())
		}
	}
	for _, entry := range before {
		if _, removed := unmatched[entry.GetName()]; removed {
			noteName(change, &change.Removed, prefix+entry.GetName())
		}
	}
}

// DescribeChanges returns a line for each recorded change after a revision, and always at least one line.
func DescribeChanges(history *apiv1.ConfigurationHistory, since *apiv1.Revision) []string {
	var lines []string
	for _, change := range history.GetChanges() {
		if records.CompareRevisions(change.Revision, since) > 0 {
			lines = append(lines, describeChange(change))
		}
	}
	if len(lines) == 0 {
		return []string{fmt.Sprintf("(changes are recorded from feature level %d)", level.AtomicConfiguration)}
	}
	if len(lines) > maxDescribedChanges {
		return append([]string{"(earlier changes are left out)"}, lines[len(lines)-maxDescribedChanges:]...)
	}
	return lines
}

func describeChange(change *apiv1.ConfigurationChange) string {
	var parts []string
	describe := func(verb string, names []string) {
		for _, name := range names {
			parts = append(parts, verb+" "+strings.Replace(name, "/", " ", 1))
		}
	}
	describe("added", change.Added)
	describe("changed", change.Changed)
	describe("removed", change.Removed)
	if change.Omitted > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", change.Omitted))
	}
	if len(parts) == 0 {
		parts = []string{"stored the same entries again"}
	}
	return fmt.Sprintf("%s %s %s", change.Time.AsTime().Format("2006-01-02T15:04:05Z"), change.User, strings.Join(parts, ", "))
}

// FormatRevision writes a revision as INCARNATION.INDEX.ORDINAL.
func FormatRevision(r *apiv1.Revision) string {
	return fmt.Sprintf("%d.%d.%d", r.GetIncarnation(), r.GetIndex(), r.GetOrdinal())
}

// ParseRevision is the inverse of FormatRevision.
func ParseRevision(text string) (*apiv1.Revision, error) {
	if parts := strings.Split(text, "."); len(parts) == 3 {
		incarnation, err1 := strconv.ParseUint(parts[0], 10, 64)
		index, err2 := strconv.ParseUint(parts[1], 10, 64)
		ordinal, err3 := strconv.ParseUint(parts[2], 10, 32)
		if err1 == nil && err2 == nil && err3 == nil {
			return &apiv1.Revision{Incarnation: incarnation, Index: index, Ordinal: uint32(ordinal)}, nil
		}
	}
	return nil, fmt.Errorf("%.60q is not a revision such as 1.42.0", text)
}
