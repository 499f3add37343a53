package hostsetup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/muster-hpc/muster/cmd/internal/host/disaster"
	"github.com/muster-hpc/muster/cmd/internal/host/hostctl"
	"github.com/muster-hpc/muster/fsm"
	"github.com/muster-hpc/muster/fsm/identity"
	"github.com/muster-hpc/muster/ops/pki"
	"github.com/muster-hpc/muster/proto/notation"
)

// chooseCA returns the CA for this host's certificates, and refuses a host of another cluster. A former controller of the cluster
// keeps its own CA, which may have been rotated since the backup, unless the backup or the nodes show that CA as replaced.
func (s *setup) chooseCA(ctx context.Context, o RestoreOptions, state *fsm.View) (*pki.CA, error) {
	refuseForeign := func(sign string) error {
		return fmt.Errorf("the backup is of cluster %s (id %s), but this host belongs to another cluster: %s. %s",
			state.Configuration().GetClusterName(), state.ClusterID(), sign, startOverRemedy)
	}
	id := readMarkerClusterID(s.controller)
	if id != "" && id != state.ClusterID() {
		return nil, refuseForeign(markerPath(s.controller) + " has the id " + id)
	}
	if id != "" {
		own, err := pki.LoadCA(s.controller.TLSDir())
		// A restore that was interrupted while it replaced the CA leaves the new certificate with the old key.
		if errors.Is(err, pki.ErrKeyMismatch) || err == nil && (wasReplaced(own, state) || nodesPreferBackupCA(ctx, own, o, state)) {
			return parseBackupCA(o)
		}
		if err == nil {
			s.warnOfOtherCA(own, o)
			return own, nil
		}
	}
	ca, err := parseBackupCA(o)
	if err != nil {
		return nil, err
	}
	for _, config := range []hostctl.Config{s.controller, s.agent} {
		if identity := loadIdentity(config); identity != nil && !trusts(identity, ca) {
			return nil, refuseForeign("the CA in " + config.TLSDir() + " is not the backup's")
		}
	}
	return ca, nil
}

// wasReplaced reports whether the state's last rotation has made another CA sign in place of ca.
func wasReplaced(ca *pki.CA, state *fsm.View) bool {
	rotation := identity.Rotation(state)
	isCA := func(der []byte) bool { return bytes.Equal(der, ca.Certificate().Raw) }
	return identity.NewCASigns(rotation) && slices.ContainsFunc(rotation.OldCas, isCA)
}

// nodesPreferBackupCA reports whether nodes would refuse the host's own CA, and none the backup's.
func nodesPreferBackupCA(ctx context.Context, own *pki.CA, o RestoreOptions, state *fsm.View) bool {
	inBackup, err := parseBackupCA(o)
	if err != nil || inBackup.Pin() == own.Pin() {
		return false
	}
	return len(disaster.FindNodesOfOtherCA(ctx, state, own)) > 0 && len(disaster.FindNodesOfOtherCA(ctx, state, inBackup)) == 0
}

// warnOfOtherCA covers the case that only nodes can decide: the state records only the last rotation, so a CA that it does not mention may be
// newer than the backup, or two rotations older.
func (s *setup) warnOfOtherCA(own *pki.CA, o RestoreOptions) {
	inBackup, err := pki.ParseCertificates(o.Backup.CA.CertificatePEM)
	if err == nil && own.Pin().Find(inBackup) == nil {
		s.say("Warning: this host keeps its own CA, which is not the backup's. That is right if the CA was rotated after the backup. " +
			"Otherwise no node will report: restore on an empty host instead.")
	}
}

// reportCA names the CA of the restored cluster, and the nodes that show that it has been replaced since the backup.
func (s *setup) reportCA(ctx context.Context, ca *pki.CA, state *fsm.View) {
	s.say("CA:         %.12s", ca.Pin())
	if nodes := disaster.FindNodesOfOtherCA(ctx, state, ca); len(nodes) > 0 {
		s.say("Warning:    the certificates of %s are from another CA, so the CA was rotated after this backup and no node will report.\n"+
			"            Do not fence them: run `muster host stop`, and restore a newer backup", notation.Fold(nodes))
	}
}

func parseBackupCA(o RestoreOptions) (*pki.CA, error) {
	keyPEM := o.Backup.CA.KeyPEM
	if len(o.CAKeyPEM) > 0 {
		keyPEM = o.CAKeyPEM
	}
	if len(keyPEM) == 0 {
		return nil, errors.New("the backup lacks the CA's key, without which this host gets no certificates: give the key with --ca-key")
	}
	ca, err := pki.ParseCA(o.Backup.CA.CertificatePEM, keyPEM)
	if err != nil {
		return nil, fmt.Errorf("the backup's CA: %w", err)
	}
	return ca, nil
}

func trusts(identity *pki.Identity, ca *pki.CA) bool {
	authorities, err := pki.ParseCertificates(identity.CAPEM)
	return err == nil && ca.Pin().Find(authorities) != nil
}

// readMarkerClusterID returns the id of the cluster that a controller has belonged to; empty if none is known.
func readMarkerClusterID(controller hostctl.Config) string {
	var marker struct {
		ClusterID string `json:"cluster_id"`
	}
	if data, err := os.ReadFile(markerPath(controller)); err == nil {
		_ = json.Unmarshal(data, &marker) // the CA is compared as well
	}
	return marker.ClusterID
}
