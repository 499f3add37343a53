package requests

import (
	"crypto/sha256"
	"fmt"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"

	"github.com/muster-hpc/muster/fsm/internal/txn"
	"github.com/muster-hpc/muster/fsm/level"
	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

const (
	// requestMemoryNs is how long an answer is remembered, and how old a request id may be, in nanoseconds of state time.
	// No client retries for so long.
	requestMemoryNs = int64(15 * 60 * 1e9)
	// requestAheadNs is how far in the future an id may have been minted. Clocks of login hosts differ, but by less.
	requestAheadNs = int64(2 * 60 * 1e9)
	// ExpirePerCommand bounds the answers forgotten by one command. Each command adds at most one, so that a backlog shrinks.
	ExpirePerCommand = 16
	// maxPrincipals bounds the cache of principals. Further ones only do not share their memory.
	maxPrincipals = 10_000
)

// Memory stores answers. The zero value is ready.
type Memory struct {
	// principals makes remembered requests share their principals. It is a cache and no part of the state.
	principals map[principalKey]*apiv1.Principal
}

type principalKey struct {
	kind      apiv1.PrincipalKind
	uid       uint32
	name      string
	gid       uint32
	vouchedBy string
}

// FindRepeated looks for the answer to a request that came before. At most one of answer and refusal is set.
func FindRepeated(v *state.View, cmd *logv1.Command) (id state.RequestID, answer *logv1.Result, refusal *apiv1.ErrorDetail) {
	subject := "request " + cmd.RequestId
	parsed, err := uuid.Parse(cmd.RequestId)
	if err != nil || parsed.Version() != 7 || parsed.Variant() != uuid.RFC4122 || parsed.String() != cmd.RequestId {
		return id, nil, txn.Refuse("REQUEST_ID_INVALID", subject,
			"the request id %q is not a UUID of version 7 in its usual lower-case form", cmd.RequestId)
	}
	if len(cmd.PayloadSha256) != sha256.Size {
		return id, nil, txn.Refuse("COMMAND_MALFORMED", subject, "the request comes without the SHA-256 of its contents")
	}
	id = state.RequestID(parsed)
	// An answer that is due to be forgotten counts as forgotten: when it is removed must not matter. Its id is too old then.
	if known := v.Request(id); known != nil && !isExpired(v, known) {
		if string(known.Payload[:]) != string(cmd.PayloadSha256) || !samePrincipal(known.Principal, cmd.Principal) {
			return id, nil, txn.Refuse("REQUEST_ID_REUSED", subject,
				"the request id %s was used before for another request or by another user; mint a new one for each request", cmd.RequestId)
		}
		answer = &logv1.Result{}
		if err := proto.Unmarshal(known.Result, answer); err != nil {
			panic("fsm: remembered answer cannot be decoded: " + err.Error()) // we encoded it
		}
		answer.RepeatedRequest = true
		return id, answer, nil
	}
	minted := id.MintedMillis() * 1e6
	if v.Now() != nil && minted < records.Nanos(v.Now())-requestMemoryNs {
		return id, nil, txn.Refuse("REQUEST_TOO_OLD", subject,
			"the request was made more than 15 minutes ago and its outcome is not remembered; look up whether it was done before asking again")
	}
	present := records.Nanos(cmd.ProposedAt)
	if v.Level() >= level.ClockCorrections { // Otherwise no id would do after the clocks were set back by more than the memory.
		present = records.Nanos(v.Now())
	}
	if minted > present+requestAheadNs {
		return id, nil, txn.Refuse("REQUEST_FROM_FUTURE", subject,
			"the request id was minted more than 2 minutes in the future; set the clock of the machine that sent it")
	}
	return id, nil, nil
}

// Remember stores the answer to a request.
func (mem *Memory) Remember(tx txn.Tx, id state.RequestID, result *logv1.Result) error {
	encoded, err := state.EncodeResult(result)
	if err != nil {
		return fmt.Errorf("encode the answer: %w", err)
	}
	tx.State.PutRequest(&state.Request{
		ID: id, Payload: [32]byte(tx.Command.PayloadSha256), Principal: mem.sharePrincipal(tx.Caller()),
		AnsweredNs: records.Nanos(tx.Now()), Result: encoded,
	})
	return nil
}

// sharePrincipal returns an equal principal that other records have already.
func (mem *Memory) sharePrincipal(p *apiv1.Principal) *apiv1.Principal {
	key := principalKey{p.Kind, p.Uid, p.Name, p.Gid, p.VouchedBy}
	if known := mem.principals[key]; known != nil {
		return known
	}
	if p.Role != apiv1.Role_ROLE_UNSPECIFIED { // what the key lacks must not reach the state
		p = &apiv1.Principal{Kind: p.Kind, Uid: p.Uid, Name: p.Name, Gid: p.Gid, VouchedBy: p.VouchedBy}
	}
	if mem.principals == nil || len(mem.principals) >= maxPrincipals {
		mem.principals = make(map[principalKey]*apiv1.Principal)
	}
	mem.principals[key] = p
	return p
}

// Expire forgets a few of the answers and idempotency keys that are due.
func Expire(tx txn.Tx) {
	expireAnswers(tx)
	expireKeys(tx, keysExpiredPerCommand)
}

// expireAnswers forgets answers that are older than the memory, a few at a time.
func expireAnswers(tx txn.Tx) {
	if tx.Now() == nil {
		return
	}
	for range ExpirePerCommand {
		oldest := tx.State.OldestRequest()
		if oldest == nil || !isExpired(tx.View(), oldest) {
			return
		}
		tx.State.RemoveRequest(oldest)
	}
}

// isExpired reports whether an answer is due to be forgotten.
func isExpired(v *state.View, r *state.Request) bool {
	return r.ExpiryNs() < records.Nanos(v.Now())-requestMemoryNs
}

// samePrincipal reports whether two principals are the same person or machine. Which node vouched does not matter: a user
// may repeat a request from another host.
func samePrincipal(a, b *apiv1.Principal) bool {
	return a.GetKind() == b.GetKind() && a.GetUid() == b.GetUid() && a.GetName() == b.GetName()
}
