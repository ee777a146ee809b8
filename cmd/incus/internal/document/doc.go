// Package document parses user-supplied files: YAML, certificates and keys.
//
// Such files come from all kinds of editors, web pages and spreadsheets. The package accepts UTF-16 with a
// byte-order mark, Windows line endings, and Markdown fences around YAML. It does not repair YAML: each error gives the line,
// the problem and the fix.
//
// The package knows only the types that it is given, and nothing of the commands.
package document
