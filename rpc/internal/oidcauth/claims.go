package oidcauth

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/coreos/go-oidc/v3/oidc"

	apiv1 "github.com/muster-hpc/muster/proto/muster/api/v1"
)

// readIdentity returns whom a token with a valid signature stands for.
func readIdentity(token *oidc.IDToken, settings *apiv1.OidcSettings) (Identity, error) {
	var claims map[string]json.RawMessage
	if err := token.Claims(&claims); err != nil {
		return Identity{}, err
	}
	for _, required := range settings.RequiredClaims {
		if !hasOneOf(claims[required.Claim], required.Values) {
			return Identity{}, fmt.Errorf("its field %q is missing or has no value that settings.oidc.required_claims allows", required.Claim)
		}
	}
	var name string
	if json.Unmarshal(claims[settings.UsernameClaim], &name) != nil || !isPlainText(name) {
		return Identity{}, fmt.Errorf("its field %q is missing or holds no login name", settings.UsernameClaim)
	}
	if !isPlainText(token.Subject) {
		return Identity{}, errors.New(`its field "sub" is missing, too long or not printable`)
	}
	if settings.UsernameClaim == "email" && !isOneOf(claims["email_verified"], []string{"true"}) {
		return Identity{}, errors.New("the issuer has not verified its email address; if it never does, an admin must choose another settings.oidc.username_claim")
	}
	login, err := removeDomain(name, settings.UsernameDomain)
	if err != nil {
		return Identity{}, err
	}
	return Identity{Subject: token.Subject, Username: login, Expiry: token.Expiry}, nil
}

// removeDomain turns LOGIN@DOMAIN into LOGIN. Without a domain, name is the login name, which may itself have an "@".
func removeDomain(name, domain string) (string, error) {
	if domain == "" {
		return name, nil
	}
	login, given, _ := strings.Cut(name, "@")
	// The domain is ASCII. Equal lengths exclude the other letters that fold to ASCII ones, such as the Kelvin sign.
	isSameDomain := len(given) == len(domain) && strings.EqualFold(given, domain)
	if login == "" || !isSameDomain {
		return "", fmt.Errorf("its user %s is not of the form LOGIN@%s (settings.oidc.username_domain); sign in with an account of that domain", name, domain)
	}
	return login, nil
}

// hasOneOf reports whether a claim is one of the values, or a list with one of them.
func hasOneOf(claim json.RawMessage, values []string) bool {
	var items []json.RawMessage
	if json.Unmarshal(claim, &items) != nil {
		return isOneOf(claim, values)
	}
	return slices.ContainsFunc(items, func(item json.RawMessage) bool { return isOneOf(item, values) })
}

// isOneOf compares a string by its content, and anything else by its JSON text. No value is empty, so a missing claim and null fail.
func isOneOf(claim json.RawMessage, values []string) bool {
	var text string
	if json.Unmarshal(claim, &text) != nil {
		text = string(claim)
	}
	return slices.Contains(values, text)
}

func isPlainText(text string) bool {
	isUnprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	return text != "" && len(text) <= maxClaimBytes && !strings.ContainsFunc(text, isUnprintable)
}
