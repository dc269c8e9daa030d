import sqlalchemy
from alembic import context

with sqlalchemy.create_engine(context.config.get_main_option("sqlalchemy.url")).begin() as connection:
    context.configure(connection=connection)
    context.run_migrations()
