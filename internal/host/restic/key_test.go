package restic_test

// The key file and the configuration of an empty repository. restic init chooses parameters for scrypt that cost each later run
// half a second; these cost nothing.
const (
	password = "password-of-the-tests"
	cheapKey = `{"N":2,"data":"3Rudc7DP4vfIg8QLePjdkg16pXh9fofiHX0kpu0lDLMHMbeHpzRtmHZX6D5XJ6GbN4z+FBpTUs6Rkz3VVBWHdVjUXBqGIEgJROIS8Kpgi` +
		`WGD35YPAqTkozMFRjIJEFc5+T1cDbC+amcPD2ro1Zc9MiSBf6KZsXWMt9lW8ixll0GWgw+7tG4RaSY3njk/CyZqtfTxXihEirJqLa7fe0tNKQ==","kdf":"` +
		`scrypt","p":1,"r":1,"salt":"c9O6cFjfCXwd40smUxmLw4Ibl/cvJzarpS52mwrplE4eVUCQHLrt2hboYydaxrQWZ/wvyu3DnqmOv0IDK+9jtQ=="}`
	cheapConfig = `FXvdZoXobuJmPYnsSAZm2+NbhVEH0jXo1MkIC+9gQoKzZzQsVGWLGH53OmTuyFs4qFjNE5q9tNch1lweUsX3YKt6LaZpWH98M7xS69ltIfzrkh` +
		`TuTUkFujrLV0F7ycykhMX/K+e2D9V2O8j1Y3i4q5z7esjz50BcSMYGuGMbUVxW08+bXZ9hj2dOoUFNb4sTJk8brBOg5AdKoIY=`
)
