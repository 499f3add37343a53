package access

import (
	"bytes"
	"crypto/sha256"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/muster-hpc/muster/fsm/records"
	"github.com/muster-hpc/muster/fsm/state"
	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
	logv1 "github.com/muster-hpc/muster/proto/muster/log/v1"
)

// IsConsoleLink reports whether a token is a link to the web console.
func IsConsoleLink(token *apiv1.ServiceToken) bool {
	return token.GetConsole().GetLinkExpireTime() != nil
}

// IsConsoleLogin reports whether a token is a login of the web console.
func IsConsoleLogin(token *apiv1.ServiceToken) bool {
	return token.GetConsole() != nil && !IsConsoleLink(token)
}

// IsLogout reports whether a login revokes itself.
func IsLogout(v *state.View, cmd *logv1.Command) bool {
	id := cmd.GetChangeTokens().GetRevoke()
	return id != "" && id == cmd.Principal.TokenId && IsConsoleLogin(ServiceToken(v, id))
}

// isLoggingIn reports whether a command creates or redeems a link, which read-only callers may do too.
func isLoggingIn(cmd *logv1.Command) bool {
	switch cmd.GetChangeTokens().GetChange().(type) {
	case *logv1.ChangeTokens_CreateLink, *logv1.ChangeTokens_RedeemLink:
		return true
	}
	return false
}

// stateOfConsoleGrant applies the rules that links and logins have in addition to those of service tokens.
func stateOfConsoleGrant(v *state.View, token *apiv1.ServiceToken, now *timestamppb.Timestamp) apiv1.TokenState {
	grant := token.Console
	isFromAgent := token.ParentId == "" && grant.OidcSubject == ""
	switch {
	case IsConsoleLink(token) && !records.Later(grant.LinkExpireTime, now):
		return tokenExpired
	case token.Incarnation != v.Incarnation(): // not suspended: reinstating would bring back used links and ended logins
		return tokenRevoked
	case isFromAgent && wasHostRemoved(v, token):
		return tokenOrphaned
	case grant.OidcSubject != "" && !bytes.Equal(grant.OidcSettingsSha256, HashOidcSettings(v)):
		return tokenOrphaned
	}
	return tokenValid
}

// HashOidcSettings covers the settings that decide whom an OIDC token stands for.
func HashOidcSettings(v *state.View) []byte {
	settings := v.Settings().GetOidc()
	parts := []string{settings.GetIssuer(), settings.GetAudience(), settings.GetUsernameClaim()}
	// These two cannot be set below level 9. Unset, they add nothing, so logins outlast the raising of the level.
	if domain := settings.GetUsernameDomain(); domain != "" {
		parts = append(parts, domain)
	}
	for _, required := range settings.GetRequiredClaims() {
		parts = append(append(parts, "", required.Claim), required.Values...)
	}
	hash := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hash[:]
}
