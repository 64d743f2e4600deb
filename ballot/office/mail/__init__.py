"""Mails to members and officers: their texts, their queue, and SMTP."""
