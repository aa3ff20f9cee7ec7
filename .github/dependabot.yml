version: 2
updates:
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/make]
    schedule:
      interval: weekly
    # A compromised release is usually withdrawn within days.
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
