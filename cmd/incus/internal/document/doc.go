// Package document parses user-supplied files: YAML, certificates and keys.
//
// Such files come from all kinds of editors, web pages and spreadsheets. Unambiguous deviations, such as UTF-16 with a
// byte-order mark, are accepted. Ambiguous input is rejected, and each error gives the line, the problem and the fix.
//
// The package knows only the types that it is given, and nothing of the commands.
package document
