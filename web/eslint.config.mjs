// `cargo xtask page` lints all JavaScript of the repository that is not in .ci/lint-exempt.
import js from '@eslint/js'
import globals from 'globals'

export default [
  js.configs.recommended,
  { languageOptions: { globals: { ...globals.browser, ...globals.node } } },
]
