package query

var PrintSorted = printSorted
