package oidcauth

import (
	"testing"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// The accepted tokens have the claims that Entra ID, Google and GitHub Actions document.
func TestClaimsDecideWhomATokenStandsFor(t *testing.T) {
	require := func(claim string, values ...string) *apiv1.OidcRequiredClaim {
		return &apiv1.OidcRequiredClaim{Claim: claim, Values: values}
	}
	type requirements = []*apiv1.OidcRequiredClaim
	for _, test := range []struct {
		usernameClaim, domain string
		required              requirements
		// logins has the login name for each set of claims; empty for a refusal.
		logins map[string]string
	}{
		{"preferred_username", "kit.example", nil, map[string]string{
			`"preferred_username": "ann@kit.example"`:               "ann",
			`"preferred_username": "ann@KIT.example"`:               "ann",
			`"preferred_username": "ann"`:                           "",
			`"preferred_username": "@kit.example"`:                  "",
			`"preferred_username": "ann@other.example"`:             "",
			`"preferred_username": "ann@sub.kit.example"`:           "",
			`"preferred_username": "ann@kit.example.net"`:           "",
			`"preferred_username": "ann@other.example@kit.example"`: "",
			`"preferred_username": "ann@\u212ait.example"`:          "",
		}},
		{"upn", "", nil, map[string]string{`"upn": "ann@kit.example"`: "ann@kit.example"}},
		{"email", "kit.example", requirements{require("hd", "kit.example")}, map[string]string{
			`"email": "ann@kit.example", "email_verified": true, "hd": "kit.example"`:   "ann",
			`"email": "ann@kit.example", "email_verified": "true", "hd": "kit.example"`: "ann",
			`"email": "ann@kit.example", "email_verified": false, "hd": "kit.example"`:  "",
			`"email": "ann@kit.example", "hd": "kit.example"`:                           "",
			`"email": "ann@kit.example", "email_verified": true`:                        "",
		}},
		{"actor", "", requirements{require("repository_owner_id", "65", "66"), require("groups", "hpc")}, map[string]string{
			`"actor": "ann", "repository_owner_id": "66", "groups": ["staff", "hpc"]`: "ann",
			`"actor": "ann", "repository_owner_id": 65, "groups": "hpc"`:              "ann",
			`"actor": "ann", "repository_owner_id": "650", "groups": ["hpc"]`:         "",
			`"actor": "ann", "repository_owner_id": null, "groups": ["hpc"]`:          "",
			`"actor": "ann", "repository_owner_id": "65", "groups": []`:               "",
			`"actor": "ann", "repository_owner_id": "65"`:                             "",
		}},
	} {
		i := newIssuer(t)
		i.settings.UsernameClaim, i.settings.UsernameDomain, i.settings.RequiredClaims = test.usernameClaim, test.domain, test.required
		for claims, want := range test.logins {
			got, err := i.verifier.Verify(t.Context(), i.settings, i.sign(`"login": "ann"`, claims))
			if got.Username != want || (err == nil) != (want != "") {
				t.Errorf("%s: got %q and %v, want %q", claims, got.Username, err, want)
			}
		}
	}
}
