package webhook

import (
	"encoding/base64"
	"slices"
	"strings"

	"incusd/internal/config"
)

// minSecret is the length from which a part of an address counts as a secret. Shorter ones, such as "api", occur in ordinary words.
const minSecret = 6

// credentials returns the user name and the password for basic authentication. The keys override the address.
func credentials(hook *config.Webhook) (username, password string) {
	if hook.Username+hook.Password != "" {
		return hook.Username, hook.Password
	}
	password, _ = hook.URL.User.Password()
	return hook.URL.User.Username(), password
}

// redact removes a webhook's secrets from a text of its receiver. ntfy repeats the topic, and error pages repeat the path. Some
// services take a token as the user name.
func redact(hook *config.Webhook, text string) string {
	if hook.URL == nil {
		return text
	}
	username, password := credentials(hook)
	parts := strings.Join([]string{hook.URL.Path, hook.URL.EscapedPath(), hook.URL.RawQuery}, "/")
	secrets := strings.FieldsFunc(parts, func(r rune) bool { return r == '/' || r == '&' || r == '=' })
	secrets = append(secrets, username, password, base64.StdEncoding.EncodeToString([]byte(username+":"+password)))
	slices.SortFunc(secrets, func(a, b string) int { return len(b) - len(a) }) // one may contain another
	var pairs []string
	for _, secret := range secrets {
		if len(secret) >= minSecret {
			pairs = append(pairs, secret, "[redacted]")
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
}
