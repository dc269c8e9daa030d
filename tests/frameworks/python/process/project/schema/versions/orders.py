import sqlalchemy
from alembic import op

revision, down_revision = "orders", None


def upgrade() -> None:
    op.create_table("orders", sqlalchemy.Column("id", sqlalchemy.Integer, primary_key=True))
