package openid

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/parley-chat/parley/api/parley"
)

// checkRequirements returns an error that wraps [ErrNotInGroup] or [ErrClaimMismatch] unless the person has
// the group and the claims that root requires. The error says what has come instead.
func (c *claims) checkRequirements(p parley.SSOProvider) error {
	// Keycloak sends the path of a group. Only a top-level one matches a bare name: /guests/chat is another group.
	if p.Group != "" && !slices.Contains(c.Groups, p.Group) && !slices.Contains(c.Groups, "/"+p.Group) {
		return fmt.Errorf("%w %q: %s", ErrNotInGroup, p.Group, c.describe("groups", c.Groups))
	}
	for _, required := range p.Claims {
		values := valuesOf(c.all[required.Name])
		isAllowed := func(value string) bool {
			return slices.Contains(p.Claims, parley.SSOClaim{Name: required.Name, Value: value})
		}
		if !slices.ContainsFunc(values, isAllowed) {
			return fmt.Errorf("%w: %s", ErrClaimMismatch, c.describe(required.Name, values))
		}
	}
	return nil
}

// valuesOf returns the elements of a claim that is a list, or else its one value. A value that is not a string
// is returned as JSON. A claim that is missing or null has no values.
func valuesOf(claim json.RawMessage) (values []string) {
	var elements []json.RawMessage
	if len(claim) > 0 && json.Unmarshal(claim, &elements) != nil {
		elements = []json.RawMessage{claim}
	}
	for _, element := range elements {
		var text string
		if json.Unmarshal(element, &text) != nil {
			text = string(element)
		}
		values = append(values, text)
	}
	return values
}

// maxLoggedValues limits how many values of a claim an error quotes.
const maxLoggedValues = 20

// describe tells an operator which values of a claim have come.
func (c *claims) describe(name string, values []string) string {
	values = slices.Compact(slices.Sorted(slices.Values(values)))
	text := fmt.Sprintf("the claim %q of %q has %.80q", name, c.Subject, values[:min(len(values), maxLoggedValues)])
	if len(values) > maxLoggedValues {
		text += fmt.Sprintf(" and %d more", len(values)-maxLoggedValues)
	}
	if c.userInfoRefused {
		text += "; the UserInfo endpoint answers 401, so the provider must put the claim into the ID token"
	}
	return text
}
