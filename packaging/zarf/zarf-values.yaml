# Zarf replaces the next line with the file that the variable VALUES of zarf.yaml names.
###ZARF_VAR_VALUES###
